package hostaddr

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"
	"text/template/parse"

	library "github.com/hashicorp/go-sockaddr/template"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func plainTemplates() []string {
	return []string{
		`{{GetPrivateIP}}:4647`,
		"{{ GetInterfaceIP `eth0` }} {{ GetPublicIPs }}:7000",
		`{{ GetPrivateInterfaces | include "network" "10.0.1.0/24" | attr "address" }}`,
		`{{ GetPrivateInterfaces | exclude "name" "docker.*" | sort "-type,size,name" | limit 1 | attr "name" }}`,
		`{{ GetAllInterfaces | offset -2 | limit 0x2 | join "address" " " }}`,
		`[{{ GetPublicInterfaces | include "type" "IPv6" | attr "address" }}]:7000`,
		`{{ GetDefaultInterfaces | attr "name" }}`,
		`{{ attr "address" GetAllInterfaces }}`,
		`{{ include "name" "eth0" . | attr "address" }}`,
		`{{ . | unique "name" | include "type" "IPv4" | offset 1 | math "network" "+1" | attr "address" }}`,
		`a {{- /* comment */ -}} b {{- GetInterfaceIP "" -}} c`,
		`{{/* comment */}}`,
	}
}

// wrongTemplates maps templates to parts of their errors.
func wrongTemplates() map[string]string {
	return map[string]string{
		`{{ if GetPublicIP }}a{{ end }}`:           "if GetPublicIP … pipelines",
		`{{ range . }}a{{ end }}`:                  "range … pipelines",
		`{{ with GetPublicIP }}{{ . }}{{ end }}`:   "with … pipelines",
		`{{ $ip := GetPublicIP }}`:                 "$ip … pipelines",
		`{{ attr "name" ($all := .) }}`:            "$all … pipelines",
		`{{ $ | attr "name" }}`:                    "$ … pipelines",
		`{{ define "a" }}b{{ end }}c`:              "define … pipelines",
		`{{ define "address" }}b{{ end }}`:         "define … pipelines",
		`{{ block "a" . }}b{{ end }}`:              "block … pipelines",
		`{{ template "a" }}`:                       "template … pipelines",
		`{{ .GetPrivateIP }}`:                      ".GetPrivateIP … pipelines",
		`{{ GetAllInterfaces.Len }}`:               ".Len … pipelines",
		`{{ attr "name" nil }}`:                    "nil … pipelines",
		`{{ -0xe00000 }}`:                          "0xe00000 … pipelines",
		`{{ 1e6 }}`:                                "1e6 … number … pipelines",
		`{{ . | limit 1.5 }}`:                      "1.5 … pipelines",
		`{{ "a" "b" }}`:                            `"a" … pipelines`,
		`{{ . | (GetPublicIP) }}`:                  "GetPublicIP … pipelines",
		`{{ GetPrivateIP`:                          "unclosed … pipelines",
		`{{ or GetPublicIP GetPrivateIP }}`:        "or GetPublicIP … pipelines",
		`{{ GetInterfaceIP eth0 }}`:                "eth0 … quotes",
		`{{ GetInterfaceIP }}`:                     "GetInterfaceIP … arguments … eth1",
		`{{ GetPrivateIP "eth0" }}`:                "GetPrivateIP … arguments",
		`{{ GetPrivateIP | attr "name" }}`:         "attr … list of interfaces",
		`{{ . | limit "1" }}`:                      "limit … arguments … limit 1",
		`{{ . | limit -1 }}`:                       "limit … arguments … limit 1",
		`{{ attr "name" (limit 1 .) }}`:            "limit 1 . … parentheses … pipelines",
		`{{ "eth1" | GetInterfaceIP }}`:            "GetInterfaceIP … text … pipelines",
		`{{ . | include "nome" "eth0" | limit 1}}`: "include … nome … go-sockaddr",
	}
}

func TestPlainPipelines(t *testing.T) {
	for _, text := range plainTemplates() {
		if !compare(t, text) {
			t.Errorf("%s was refused", text)
		}
	}
}

func TestErrorsSayWhatWouldBeRight(t *testing.T) {
	for text, want := range wrongTemplates() {
		if got, err := testHost().expand(text); got != "" || err == nil || !testutil.Has(err.Error(), want) {
			t.Errorf("%s = %q, %v; want an error with %q", text, got, err, want)
		}
	}
}

func TestPanicIsAnError(t *testing.T) {
	if _, err := testHost().run(&parse.CommandNode{}, nil); err == nil {
		t.Error("got no error")
	}
}

// Each template is a plain one, with one word replaced by that of any other.
func TestRandomPipelines(t *testing.T) {
	plain := plainTemplates()
	words := strings.Fields(strings.Join(plain, " "))
	for text := range wrongTemplates() {
		words = append(words, strings.Fields(text)...)
	}
	slices.Sort(words)

	random, accepted := rand.New(rand.NewPCG(1, 2)), 0
	for range 2000 {
		text := strings.Fields(plain[random.IntN(len(plain))])
		text[random.IntN(len(text))] = words[random.IntN(len(words))]
		if compare(t, strings.Join(text, " ")) {
			accepted++
		}
	}
	if accepted < 200 {
		t.Errorf("only %d templates were accepted", accepted)
	}
}

func FuzzPipelines(f *testing.F) {
	for _, text := range plainTemplates() {
		f.Add(text)
	}
	for text := range wrongTemplates() {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) { compare(t, text) })
}

// compare checks that a template gives either the same text as with text/template, or an error with advice.
func compare(t *testing.T, text string) (accepted bool) {
	t.Helper()
	h := testHost()
	got, err := h.expand(text)
	if err != nil {
		if got != "" || !strings.Contains(err.Error(), "; want ") {
			t.Errorf("%s = %q, %v; want an error with advice", text, got, err)
		}
		return false
	}

	sources := template.FuncMap{}
	for _, name := range regexp.MustCompile(`Get\w+`).FindAllString(text, -1) {
		sources[name] = func(args ...string) (any, error) { return h.source(name+strings.Repeat(" TEXT", len(args)), args) }
	}
	var want strings.Builder
	reference, err := template.New(text).Funcs(library.SortFuncs).Funcs(library.FilterFuncs).Funcs(library.HelperFuncs).
		Funcs(sources).Parse(text)
	if err == nil {
		err = reference.Execute(&want, h.all)
	}
	if err != nil || got != strings.TrimSpace(want.String()) {
		t.Errorf("%s = %q; want %q, %v", text, got, &want, err)
	}
	return true
}
