package mesh

import (
	"context"
	"testing"
)

// BenchmarkSend has both ends in one process, for profiles. internal/test/bench has the real figures.
func BenchmarkSend(b *testing.B) {
	cfg := quiet(Config{Secrets: []string{testSecret}, Bind: "127.0.0.1:0"})
	from, err := listenWith(cfg)
	must(b, err)
	defer from.Close()
	to, err := listenWith(cfg)
	must(b, err)
	defer to.Close()

	ctx, node, data := b.Context(), to.Self(), make([]byte, 64)
	must(b, to.Handle("subject", func(context.Context, Message) {}))
	must(b, from.Connect(ctx, node))
	for b.Loop() {
		if err := from.Send(ctx, node, "subject", data); err != nil {
			b.Fatal(err)
		}
	}
}
