package settings_test

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestSetCopiesTheSecrets(t *testing.T) {
	shared := settings.NewSharedSecrets(nil)
	testutil.Lend("new", func(s string) { shared.Set([]string{s}) })
	if got := shared.Get()[0]; got != "new" {
		t.Errorf("the secret is %q; want new", got)
	}
}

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
			if got := fmt.Sprint(settings.CheckSecret(tt.secret)); got != tt.want {
				t.Errorf("Check returned %q; want %q", got, tt.want)
			}
		})
	}
}

func TestUnexpandedSecretsAreRefused(t *testing.T) {
	for _, s := range []string{
		"$(openssl rand -base64 32)", `"$(openssl rand -base64 32)"`, "$(openssl rand -base64 32)\n",
		"`openssl rand -base64 32`", "$(LIBCLUSTER_SECRET_VALUE)", "${X}", "${LIBCLUSTER_SECRET:-fallback}",
		"$THE_CLUSTER_SECRET", "production-${LIBCLUSTER_SECRET}", "{{ x }}", "'{{.Values.clusterSecret}}'",
		"${{ secrets.LIBCLUSTER_SECRET }}", "{{ lookup('ansible.builtin.env', 'X') }}", "$(vault read -fields=a,b)",
		"%LIBCLUSTER_SECRET_FALLBACK%", "#{LIBCLUSTER_SECRET_FALLBACK}#", "__CLUSTER_SECRET__",
		"$cluster_secret_fallback", "%{cluster_secret_fallback}", "<%= @Cluster_Secret %>",
		"/run/credentials/web.service/secret", "/run/secrets/web", "/var/run/secrets/web/KEY", "/etc/web/cluster.key",
		"%d/cluster-secret", "$CREDENTIALS_DIRECTORY/secret", "/opt/app2/cluster.key", "/etc/web/clusterkey",
		"/Users/alice/web/cluster", `C:\ProgramData\web\secret`, "config/cluster.key", "file:/etc/web/cluster",
		"projects/prod/secrets/web/versions/latest", "/opt/MyApp/cluster.pem", "/mnt/kv/clusterkey", "/srv/app/v2/token",
		"@/etc/web.secret", "ssm:/prod/web/cluster-key", "secretref:cluster-secret", "openssl rand -base64 32",
		"./config/secret.txt", "op://prod/web app/password", "sm://project/web#3", "vault:secret/data/web#key",
		"arn:aws:ssm:eu-west-1:123456789012:parameter/web", "@Microsoft.KeyVault(VaultName=prod;SecretName=web)",
		"$(openssl rand -base64 32) # a comment", "$(cat /run/secrets/web)-prod", "{{ .Values.secret }}-prod",
		"{{ with secret \"kv/web\" }}\n{{ .Data.key }}\n{{ end }}", "$NEW_SECRET,$OLD_SECRET",
	} {
		if err := settings.CheckSecret(s); err == nil || !strings.Contains(err.Error(), "not expanded") {
			t.Errorf("Check(%q) returned %v; want an error about the expansion", s, err)
		}
	}
}

func TestRandomSecretsAreAccepted(t *testing.T) {
	for _, s := range []string{
		"$(k9#Lm2!xQ7@vB4z", "${k9#Lm2!xQ7@vB4z", "{{k9#Lm2!xQ7@vB4z", "$K9mLm2axQ7avB4zT", "k9#L${m}2!xQ7@vB4z",
		"$(\x01\xfe\x93\x07k9#Lm2!xQ7@)", "\x01\xfe\x93\x07k9#Lm2!xQ7@\n", " \x01\x02\x03\x07k9#Lm2!xQ7@",
		"/run/k9Lm2xQ7vB4", "/run/secrets/k9Lm2xQ7g==", "/.k9#Lm2!xQ7@vB4z", "postgres://web:k9Lm2xQ7vB4z@db/web",
	} {
		if err := settings.CheckSecret(s); err != nil || settings.IsUntrimmed(s) {
			t.Errorf("%q: Check returned %v, and IsUntrimmed %t; want nil and false", s, err, settings.IsUntrimmed(s))
		}
	}
}

// The base64 secrets get the beginnings that look most like a path.
func TestSecretsFromOpenSSLAreAccepted(t *testing.T) {
	random, key := rand.NewChaCha8([32]byte{}), make([]byte, 32)
	for range 20 {
		random.Read(key)
		testutil.Must(t, settings.CheckSecret(hex.EncodeToString(key)))
		for _, start := range []string{"", "/", "secrets/", "/run/secrets/", "/var/run/secrets/production/cluster/web/key"} {
			s := start + base64.StdEncoding.EncodeToString(key)[len(start):]
			if err := settings.CheckSecret(s); err != nil {
				t.Errorf("%q %v", s, err)
			}
		}
	}
}
