package settings_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestEachVariableHoldsOneSecret(t *testing.T) {
	const (
		password = "k3Zp,9xQ!vB2#mW7$eR5^tY1&uI8*oP4"
		object   = `{"password":"Zx81kPq0aLm3Vb7TyU2cR4nW9eH5sD6f","username":"postgres"}`
	)
	for _, tt := range []struct {
		name, secret, fallback string
		want                   []string
		wantErr                string
	}{
		{name: "a password with a comma", secret: password, want: []string{password}},
		{name: "a JSON object", secret: object, want: []string{object}},
		{name: "both, with white space", secret: password + "\n", fallback: " " + object, want: []string{password, object}},
		{name: "a blank fallback", secret: password, fallback: " \n", want: []string{password}},
		{name: "only a fallback", fallback: password, wantErr: "LIBCLUSTER_SECRET is not set"},
		{name: "a short secret", secret: "short", fallback: password, wantErr: "LIBCLUSTER_SECRET has 5 bytes"},
		{name: "a variable of Windows", secret: "%SHOP_SIGNING_KEY%", wantErr: "LIBCLUSTER_SECRET is a variable"},
		{name: "quotes and a byte order mark", secret: "\uFEFF'" + password + "'\r\n", want: []string{password}},
		{name: "an unexpanded fallback", secret: password, fallback: "${OLD}", wantErr: "LIBCLUSTER_SECRET_FALLBACK is a variable"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("LIBCLUSTER_SECRET", tt.secret)
			t.Setenv("LIBCLUSTER_SECRET_FALLBACK", tt.fallback)
			got, err := settings.ValidSecretsFromEnv()
			if !slices.Equal(got, tt.want) || !strings.HasPrefix(fmt.Sprint(err), cmp.Or(tt.wantErr, "<nil>")) {
				t.Errorf("got %q and the error %v; want %q and %q", got, err, tt.want, tt.wantErr)
			}
		})
	}
}

func TestWhatSurroundsAValueIsIgnored(t *testing.T) {
	for text, want := range map[string]string{
		"web\n": "web", "web\r": "web", " web ": "web", `"web"`: "web", "'web'\r\n": "web", "\uFEFFweb": "web", `""`: "",
		`"a" "b"`: `"a" "b"`, `"web'`: `"web'`, `{{ GetInterfaceIP "eth1" }}`: `{{ GetInterfaceIP "eth1" }}`,
	} {
		t.Setenv(settings.EnvName, text)
		if got := settings.OrEnv("", settings.EnvName); got != want {
			t.Errorf("%q is read as %q; want %q", text, got, want)
		}
	}
}

func TestNamesAreFixed(t *testing.T) {
	for name, tt := range map[string]struct{ got, want string }{
		"Secret":          {settings.EnvSecret, "LIBCLUSTER_SECRET"},
		"Name":            {settings.EnvName, "LIBCLUSTER_NAME"},
		"NodeName":        {settings.EnvNodeName, "LIBCLUSTER_NODE_NAME"},
		"Bind":            {settings.EnvBind, "LIBCLUSTER_BIND"},
		"Advertise":       {settings.EnvAdvertise, "LIBCLUSTER_ADVERTISE"},
		"SecretFallback":  {settings.EnvSecretFallback, "LIBCLUSTER_SECRET_FALLBACK"},
		"BootstrapExpect": {settings.EnvBootstrapExpect, "LIBCLUSTER_BOOTSTRAP_EXPECT"},
	} {
		if tt.got != tt.want {
			t.Errorf("%s is %s; earlier releases have %s", name, tt.got, tt.want)
		}
	}
}

func TestAMistypedNameIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		"web.${STAGE}": `placeholder "${STAGE}"`, "$(POD_NAME)": `placeholder "$(POD_NAME)"`, "web-$STAGE": `placeholder "$STAGE"`,
		"{{ .Release.Name }}": "placeholder", "{{app}}": "placeholder", "%COMPUTERNAME%": "placeholder", "#{App}": "placeholder",
		"web-%ID%": "placeholder", "`hostname`": "placeholder", "${APP": "placeholder", "web-$1": "placeholder",
		"\xff\xfeweb\r": "UTF-16", "web # the shop": "comment", "web\napi": "line break", `"web`: "quote", "“web”": "quote",
	} {
		t.Setenv(settings.EnvName, text)
		testutil.WantErrorText(t, settings.CheckName("", settings.EnvName), "LIBCLUSTER_NAME … "+want)
		testutil.Must(t, settings.CheckName(text, settings.EnvName))
	}
	for _, text := range []string{"", "web", "'web'\n", "My Shop", "prod/web#2", "café", "100%", "ada's shop"} {
		t.Setenv(settings.EnvName, text)
		testutil.Must(t, settings.CheckName("", settings.EnvName))
	}
}
