//go:build unix

package local

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// TestDefaultDir checks where the registry is, depending on the environment.
func TestDefaultDir(t *testing.T) {
	private, open := filepath.Join(t.TempDir(), "run"), t.TempDir()
	must(t, os.Mkdir(private, 0o700), os.Chmod(open, 0o755))
	shared := "/tmp"
	if runtime.GOOS == "linux" { // systemd's PrivateTmp doesn't hide it
		shared = "/dev/shm"
	}
	uid := fmt.Sprintf("cluster-%d-", os.Geteuid())
	for name, tt := range map[string]struct {
		strategy     Strategy
		runtime, tmp string
		want         string
	}{
		"a session":                {Strategy{}, private, open, private + "/cluster-default"},
		"another user's directory": {Strategy{}, open, private, private + "/" + uid + "default"},
		"a service":                {Strategy{Cluster: "../Web"}, "", "", shared + "/" + uid + "..%2FWeb"},
		"Dir":                      {Strategy{Dir: "/srv/x"}, private, open, "/srv/x/cluster-default"},
		"a missing directory":      {Strategy{}, private + "/missing", private, private + "/" + uid + "default"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("XDG_RUNTIME_DIR", tt.runtime)
			t.Setenv("TMPDIR", tt.tmp)
			if got, err := tt.strategy.registry(); err != nil || got != tt.want {
				t.Errorf("got %s and %v, want %s", got, err, tt.want)
			}
		})
	}
}
