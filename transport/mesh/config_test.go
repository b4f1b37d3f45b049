package mesh

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/test/texts"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

func TestBadConfig(t *testing.T) {
	tests := []struct {
		name string
		cfg  Config
		want string
	}{
		{"no secret", Config{}, "Config.Secrets"},
		{"short secret", Config{Secrets: []string{"short"}}, "Config.Secrets[0]"},
		{"weak secret", Config{Secrets: []string{strings.Repeat("ab", 20)}}, "Config.Secrets[0]"},
		{"unexpanded secret", Config{Secrets: []string{"$(openssl rand -base64 32)"}}, "not expanded"},
		{"secret and Insecure", Config{Secrets: []string{testSecret}, Insecure: true}, "Config.Insecure"},
		{"no such address", Config{Insecure: true, Bind: "192.0.2.1:0"}, `Config.Bind "192.0.2.1:0"`},
		{"no port", Config{Insecure: true, Bind: "localhost"}, `Config.Bind "localhost"`},
		{"template", Config{Insecure: true, Bind: "{{ nonsense }}"}, "Config.Bind"},
		{"advertise", Config{Insecure: true, Bind: "127.0.0.1:0", Advertise: "a b c:x"}, "Config.Advertise"},
		{"heartbeat", Config{Insecure: true, Heartbeat: -1}, "Config.Heartbeat"},
		{"MaxMessage too large", Config{Insecure: true, MaxMessage: 16<<20 + 1}, "Config.MaxMessage"},
		{"negative MaxMessage", Config{Insecure: true, MaxMessage: -1}, "Config.MaxMessage"},
		{"ReceiveLarge too small", Config{Insecure: true, MaxMessage: 1000, ReceiveLarge: 1999}, "Config.ReceiveLarge"},
		{"negative MaxRequests", Config{Insecure: true, MaxRequests: -1}, "Config.MaxRequests"},
		{"meta", Config{Insecure: true, Meta: map[string]string{"k": strings.Repeat("v", wire.MaxMeta)}}, "Config.Meta"},
		{"name", Config{Insecure: true, Bind: "127.0.0.1:0", NodeName: "a b"}, "Config.NodeName"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m, err := listenWith(tt.cfg)
			if m != nil {
				m.Close()
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
		})
	}
}

func TestErrorsNameTheVariable(t *testing.T) {
	busy, err := listenWith(Config{Insecure: true, Bind: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()

	for variable, value := range map[string]string{
		"CLUSTER_SECRET": testSecret + ",short", "CLUSTER_BIND": busy.Self().Addr(), "CLUSTER_ADVERTISE": "a:x",
		"CLUSTER_NODE_NAME": "a b", "CLUSTER_NAME": strings.Repeat("n", wire.MaxCluster+1),
	} {
		t.Run(variable, func(t *testing.T) {
			t.Setenv("CLUSTER_SECRET", testSecret)
			t.Setenv("CLUSTER_BIND", "127.0.0.1:0")
			t.Setenv(variable, value)
			m, err := listenWith(Config{})
			if m != nil {
				m.Close()
			}
			if err == nil || !strings.Contains(err.Error(), variable+" ") || strings.HasPrefix(err.Error(), "mesh: Config.") {
				t.Errorf("got %v, want an error about the variable", err)
			}
		})
	}
}

func TestANewlineInASecretIsLogged(t *testing.T) {
	var log texts.Buffer
	m, err := listenWith(Config{
		Secrets: []string{testSecret, testSecret + "\n"}, Bind: "127.0.0.1:0", Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	must(t, err)
	for range 3 {
		must(t, m.SetSecrets([]string{testSecret + "\r\n", "\x01\xfe\x93\x07 random bytes\n"}))
	}
	must(t, m.Close())

	got := log.String()
	if !texts.Has(got, "newline … Config.Secrets[1] … newline … SetSecrets[0]") || strings.Count(got, "level=WARN") != 2 {
		t.Errorf("want one warning for each text with a newline, got:\n%s", got)
	}
	if strings.Contains(got, testSecret) {
		t.Errorf("the log has the secret:\n%s", got)
	}
}
