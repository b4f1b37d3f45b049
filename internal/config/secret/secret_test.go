package secret_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/config/secret"
)

func TestCheck(t *testing.T) {
	for _, tt := range []struct{ name, secret, want string }{
		{"empty", "", "has 0 bytes; want at least 16"},
		{"15 bytes", "0123456789abcde", "has 15 bytes; want at least 16"},
		{"16 bytes", "0123456789abcdef", "<nil>"},
		{"7 different bytes", strings.Repeat("abcdefg", 3), "has 7 different bytes; want at least 8"},
		{"8 different bytes", strings.Repeat("abcdefgh", 2), "<nil>"},
		{"bytes, not characters", "ääääääää", "has 2 different bytes; want at least 8"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := fmt.Sprint(secret.Check(tt.secret)); got != tt.want {
				t.Errorf("Check returned %q; want %q", got, tt.want)
			}
		})
	}
}
