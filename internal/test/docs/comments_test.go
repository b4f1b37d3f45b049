//go:build docs

package docs_test

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/test/testutil"
)

// The documentation of an alias doesn't show its fields or methods, so some comments of the root repeat them. Only that
// of Answer may leave fields out.
func TestCommentsRepeatAliasedTypesCorrectly(t *testing.T) {
	t.Parallel()
	all, aliases := exports(t), map[string]string{} // such as "cluster.Node": "transport.Node"
	for _, e := range all {
		if target, ok := strings.CutPrefix(e.decl, "type = "); ok {
			aliases[e.String()] = target
		}
	}

	compared := 0
	for _, e := range all {
		code := regexp.MustCompile(`(?ms)^\ttype ` + e.name + ` .*?^\t}$`).FindString(e.doc)
		target := aliases[e.String()]
		if code == "" || target == "" {
			continue
		}
		compared++

		repeated, declared := membersOf(e.String(), exportsIn(t, e.pkg, code), aliases), membersOf(target, all, aliases)
		if e.String() == "cluster.Answer" {
			maps.DeleteFunc(declared, func(name, _ string) bool { return repeated[name] == "" })
		}
		if len(repeated) == 0 || !maps.Equal(repeated, declared) {
			t.Errorf("the comment of %s has\n%q, but %s has\n%q", e, repeated, target, declared)
		}
	}
	if compared == 0 {
		t.Error("no comment repeats a declaration; has their form changed?")
	}
}

// exportsIn returns the names that one declaration of a type would export from a package.
func exportsIn(t *testing.T, pkg, code string) (all []export) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", "package "+pkg+"\n"+code, parser.SkipObjectResolution)
	testutil.Must(t, err)
	addSpecs(file.Decls[0].(*ast.GenDecl), func(name, decl string, _ ...*ast.CommentGroup) {
		all = append(all, export{pkg: pkg, name: name, decl: decl})
	})
	return all
}

// membersOf returns the declarations of a type's fields, or of an interface's methods, by name. They have no tags, and
// name each type with the package that defines it.
func membersOf(typ string, all []export, aliases map[string]string) map[string]string {
	members, typeName := map[string]string{}, regexp.MustCompile(`\b(\w+\.)?[A-Z]\w*`)
	for _, e := range all {
		name, ok := strings.CutPrefix(e.String(), typ+".")
		if !ok || strings.HasPrefix(e.decl, "method (") { // a method with a receiver is declared outside the type
			continue
		}

		decl, _, _ := strings.Cut(e.decl, " `")
		members[name] = typeName.ReplaceAllStringFunc(decl, func(used string) string {
			if !strings.Contains(used, ".") {
				used = e.pkg + "." + used
			}
			return cmp.Or(aliases[used], used)
		})
	}
	return members
}
