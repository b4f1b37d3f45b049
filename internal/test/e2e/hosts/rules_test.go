//go:build linux

package hosts

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestCheckRequirements checks that the error names what is missing and what to do.
func TestCheckRequirements(t *testing.T) {
	for name, tt := range map[string]struct {
		user   int
		absent []string
		says   []string // nil means no error
	}{
		"root":              {0, nil, nil},
		"another user":      {1000, nil, []string{"needs root", "run the tests as root", "CLUSTER_E2E=skip"}},
		"no ip":             {0, []string{"ip"}, []string{"ip is not installed", "iproute2", ".ci/e2e", "CLUSTER_E2E=skip"}},
		"no nft":            {0, []string{"nft"}, []string{"nft is not installed", "nftables"}},
		"nothing, not root": {1000, []string{"ip", "nft"}, []string{"needs root"}},
	} {
		t.Run(name, func(t *testing.T) {
			err := checkRequirements(tt.user, func(program string) (string, error) {
				if slices.Contains(tt.absent, program) {
					return "", errors.New("not found")
				}
				return "/bin/" + program, nil
			})
			if (err == nil) != (tt.says == nil) {
				t.Fatalf("got %v", err)
			}
			for _, say := range tt.says {
				if !strings.Contains(err.Error(), say) {
					t.Errorf("the error is %q, want %q in it", err, say)
				}
			}
		})
	}
}

// TestStale recognizes the namespaces of processes that don't exist any more.
func TestStale(t *testing.T) {
	const gone = 1<<31 - 1 // larger than any process ID
	for name, want := range map[string]bool{
		fmt.Sprintf("cluster-e2e-%d-1-h1", gone):        true,
		fmt.Sprintf("cluster-e2e-%d-1-h1", os.Getpid()): false,
		fmt.Sprintf("other-%d-1-h1", gone):              false,
		"cluster-e2e-x-1-h1":                            false,
		"":                                              false,
	} {
		if got := stale(name); got != want {
			t.Errorf("stale(%q) is %t", name, got)
		}
	}
}
