package settings_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/libcluster-go/cluster/internal/settings"
)

func TestDomain(t *testing.T) {
	for name, tt := range map[string]struct{ text, want string }{
		"a pod":                  {"nameserver 10.96.0.10\nsearch prod.svc.k8s.test svc.k8s.test k8s.test lan\n", "k8s.test"},
		"a namespace called svc": {"search svc.svc.k8s.test svc.k8s.test k8s.test", "k8s.test"},
		"a domain with svc":      {"search prod.svc.svc.test svc.svc.test svc.test", "svc.test"},
		"final dots":             {"search\tprod.svc.k8s.test. svc.k8s.test.\r\n", "k8s.test"},
		"the last line counts":   {"search a.svc.old svc.old\nsearch a.svc.new svc.new\n# search a.svc.no svc.no", "new"},
		"a company's network":    {"search berlin.svc.example.com example.com", "cluster.local"},
		"no search list":         {"nameserver 10.0.0.53\nsearch\n", "cluster.local"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "resolv.conf")
			if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := settings.PodDomain(file); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
