package inbox

import (
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file implements Handler.LinkNotices. The callers of the inbox's methods hold mu.

// noticeStart tells the peer's handlers that a link begins. The notice comes from the sending side,
// because the link may come up later on that side, and messages are missed until then.
func (in *Inbox) noticeStart() {
	for _, key := range in.noticedKeys() {
		notice := wire.Message{Type: wire.TypeNotice, Subject: key.Subject}
		in.link.Control(notice.Type, notice.Head(nil)[wire.HeaderSize:])
	}
}

// noticeEnd tells this node's handlers that the link has ended, after its last messages.
func (in *Inbox) noticeEnd() {
	for _, key := range in.noticedKeys() {
		if w := in.enqueue(in.queue(key), Item{Key: key, Notice: true, in: in}); w != nil {
			in.server.Tasks.Go(w.run)
		}
	}
}

func (in *Inbox) noticedKeys() []wire.Key {
	if in.loopback {
		return nil
	}

	in.server.handlersMu.RLock()
	defer in.server.handlersMu.RUnlock()
	return slices.Collect(maps.Keys(in.server.noticed))
}
