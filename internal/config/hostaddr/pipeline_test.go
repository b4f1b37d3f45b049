package hostaddr

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"
	"text/template/parse"

	"github.com/libcluster-go/cluster/internal/test/texts"
)

func plainTemplates() []string {
	return []string{
		`{{GetPrivateIP}}:4647`,
		"{{ GetInterfaceIP `eth0` }} {{ GetPublicIPs }}:{{ 7000 }}",
		`{{ GetPrivateInterfaces | include "network" "10.0.1.0/24" | attr "address" }}`,
		`{{ GetPrivateInterfaces | exclude "name" "docker.*" | sort "-type,size,name" | limit 1 | attr "name" }}`,
		`{{ GetAllInterfaces | offset -2 | limit 0x2 | join "address" " " }}`,
		`{{ GetAllInterfaces | offset (1) | limit 2.0 }}`,
		`[{{ GetPublicInterfaces | include "type" "IPv6" | attr "address" }}]:7000`,
		`{{ attr "address" (include "name" "eth1$" GetAllInterfaces) }}`,
		`{{ GetDefaultInterfaces | attr "name" | GetInterfaceIP }}`,
		`{{ . | unique "name" | include "type" "IPv4" | offset 1 | math "network" "+1" | attr "address" }}`,
		`a {{- /* comment */ -}} b {{- "" | GetInterfaceIP -}} c`,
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
		`{{ 1e6 }}`:                                "1e6 … pipelines",
		`{{ . | limit 1.5 }}`:                      "1.5 … pipelines",
		`{{ "a" "b" }}`:                            `"a" … pipelines`,
		`{{ . | (GetPublicIP) }}`:                  "GetPublicIP … pipelines",
		`{{ GetPrivateIP`:                          "unclosed … pipelines",
		`{{ or GetPublicIP GetPrivateIP }}`:        "function or … GetPrivateIP",
		`{{ GetInterfaceIP eth0 }}`:                "eth0 … quotes",
		`{{ GetInterfaceIP }}`:                     "GetInterfaceIP … no arguments … a string",
		`{{ GetPrivateIP "eth0" }}`:                "GetPrivateIP … a string … no arguments",
		`{{ GetPrivateIP | attr "name" }}`:         "attr … want … interfaces",
		`{{ . | limit "1" }}`:                      "limit … a string … 0 or more",
		`{{ . | limit -1 }}`:                       "limit … 0 or more",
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
		if got, err := testHost().expand(text); got != "" || err == nil || !texts.Has(err.Error(), want) {
			t.Errorf("%s = %q, %v; want an error with %q", text, got, err, want)
		}
	}
}

func TestPanicOfAFunctionIsAnError(t *testing.T) {
	e := evaluator{funcs: map[string]any{"broken": func() string { panic("oops") }}}
	if _, err := e.execute("{{ broken }}"); err == nil || !texts.Has(err.Error(), "broken … oops") {
		t.Errorf("got %v; want an error that names the function and its panic", err)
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

// compare checks that a template gives the same text as with text/template if it is plain, and an error otherwise.
func compare(t *testing.T, text string) (accepted bool) {
	t.Helper()
	h := testHost()
	funcs := h.funcs()

	// The parser drops an empty definition of the template's own name, like a comment.
	isDefinition := func(d *template.Template) bool {
		dropped := d.Name() == "address" && parse.IsEmptyTree(d.Root)
		return d.Name() != text && !dropped
	}

	var want strings.Builder
	reference, err := template.New(text).Funcs(funcs).Parse(text)
	accepted = err == nil && !slices.ContainsFunc(reference.Templates(), isDefinition) && isPlain(reference.Root, funcs) &&
		reference.Execute(&want, h.all) == nil

	switch got, err := testHost().expand(text); {
	case accepted && (err != nil || got != strings.TrimSpace(want.String())):
		t.Errorf("%s = %q, %v; want %q", text, got, err, &want)
	case !accepted && (err == nil || got != "" || !strings.Contains(err.Error(), "; want ")):
		t.Errorf("%s = %q, %v; want an error with advice", text, got, err)
	}
	return accepted
}

// isPlain reports whether a node has only text, the given functions, strings, integers, dots and parentheses.
func isPlain(node parse.Node, funcs map[string]any) bool {
	var children []parse.Node
	switch n := node.(type) {
	case *parse.TextNode, *parse.StringNode, *parse.DotNode:
	case *parse.NumberNode:
		return regexp.MustCompile(`^(?i)[-+]?(0x[\da-df_]+|[\dob_]+)$`).MatchString(n.Text)
	case *parse.IdentifierNode:
		return funcs[n.Ident] != nil
	case *parse.ListNode:
		children = n.Nodes
	case *parse.ActionNode:
		return isPlain(n.Pipe, funcs)
	case *parse.PipeNode:
		for _, variable := range n.Decl {
			children = append(children, variable)
		}
		for _, c := range n.Cmds {
			for i, arg := range c.Args {
				if i == 0 || arg.Type() != parse.NodeNumber { // an argument such as 2.0 becomes an integer
					children = append(children, arg)
				}
			}
		}
	default:
		return false
	}
	return !slices.ContainsFunc(children, func(child parse.Node) bool { return !isPlain(child, funcs) })
}
