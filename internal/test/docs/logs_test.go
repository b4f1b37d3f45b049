//go:build docs

package docs_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

const maxMessage, maxHint = 70, 100

var (
	// work.go logs only for a program that uses a layer. hint.go only passes hints on, which are checked at their source.
	layerFiles = regexp.MustCompile(`^(layers|metrics)/|^transport/mesh/work\.go$|/logs/hint\.go$`)
	layerTerms = regexp.MustCompile(`\b(values|singletons?|keys?|tasks?|leaders?)\b`)
)

// The test reads the code, because no run reaches every line. It covers all modules that we ship.
func TestLogLinesFollowTheConvention(t *testing.T) {
	t.Parallel()
	notShipped := regexp.MustCompile(`_test\.go$|^(examples|findings|cmd|clustertest|internal/test|strategy/strategytest)`)
	p := newProgram()
	for _, file := range slices.DeleteFunc(goFiles(t), notShipped.MatchString) {
		code, err := fs.ReadFile(repository(), file)
		testutil.Must(t, err)
		testutil.Must(t, p.add(file, code))
	}

	problems, messages, hints := p.checkLogs()
	for _, problem := range problems {
		t.Error(problem)
	}
	if messages < 80 || hints < 60 {
		t.Errorf("found only %d messages and %d hints; has the way to log changed?", messages, hints)
	}
}

func TestTheCheckOfLogLinesFindsMistakes(t *testing.T) {
	t.Parallel()
	x := func(n int) string { return strings.Repeat("x", n) }
	for body, want := range map[string]string{
		`log.Warn("` + x(70) + `", "hint", "` + x(100) + `")`:                                                        "",
		`log.Debug(err.Error())`:                                                                                     "",
		`log.Info("` + x(71) + `")`:                                                                                  "71 characters",
		`log.Limited(slog.LevelWarn, "a"+"` + x(70) + `", key)`:                                                      "71 characters",
		`say(1, "` + x(71) + `") }; func say(n int, m string) { log.Warn(m)`:                                         "71 characters",
		`log.Warn("a", "hint", "this loses values")`:                                                                 "layer",
		`log.Warn("it broke; fix it")`:                                                                               "semicolon",
		`log.Warn("lost " + err.Error())`:                                                                            "isn't constant",
		`m := "lost"; m += err.Error(); log.Warn(m)`:                                                                 "isn't constant",
		`log.Warn(fmt.Sprintf("lost %d", 1))`:                                                                        "isn't constant",
		`log.Warn("a", "hint", "b", "hint", "c")`:                                                                    "last",
		`log.Warn("a", "advice", "b")`:                                                                               `"hint"`,
		`log.Info("a", "hint", "b")`:                                                                                 "INFO",
		`log.Warn("a", "hint", "` + x(101) + `")`:                                                                    "101 characters",
		`log.Warn("a", "hint", fmt.Sprintf("` + x(96) + `%d", port))`:                                                "101 characters",
		`log.Warn("a", "hint", strings.Join(all, " or "))`:                                                           "no known limit",
		`_ = logs.WithHint(err, h()) }; func h() string { return "` + x(101) + `"`:                                   "101 characters",
		`_, h, _ := strings.Cut("a; ` + x(101) + `", "; "); _ = []any{"hint", h}`:                                    "101 characters",
		`_ = T{Hint: "` + x(101) + `"}; _ = []any{"hint", t.Hint}`:                                                   "101 characters",
		`_, h := SplitAdvice(a); log.Warn("a", "hint", h) }; func Advice() string { return f() + ": ` + x(101) + `"`: "101 characters",
	} {
		p := newProgram()
		testutil.Must(t, p.add("p.go", []byte("package p; func _() {"+body+"}")))
		problems, _, _ := p.checkLogs()
		if got := strings.Join(problems, "\n"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}

// checkLogs returns the violations of the convention, and counts the texts that it checked.
func (p *program) checkLogs() (problems []string, messages, hints int) {
	report := func(at ast.Node, format string, args ...any) {
		problems = append(problems, fmt.Sprintf("%s: %s", p.files.Position(at.Pos()), fmt.Sprintf(format, args...)))
	}

	checkTerms := func(at ast.Node, text string) {
		if file := p.files.Position(at.Pos()).Filename; !layerFiles.MatchString(file) && layerTerms.MatchString(text) {
			report(at, "%q is in the core, but mentions a layer's concept", text)
		}
	}

	for _, list := range p.lists {
		name, items := list.name, list.items
		if msg := messageOf(list); msg != nil && !isPassedOn(list.with(msg)) {
			for _, text := range p.texts(list.with(msg), false) {
				messages++
				checkTerms(msg, text)
				switch {
				case strings.Contains(text, unknown):
					report(msg, "the message %q isn't constant", text)
				case len(text) > maxMessage:
					report(msg, "the message %q has %d characters; want at most %d", text, len(text), maxMessage)
				case strings.Contains(text, ";"):
					report(msg, "the message %q has a semicolon; want one fact, and any advice in a hint", text)
				}
			}
		}

		for i := range items {
			follows := func(key string) bool { return i > 0 && isString(items[i-1], key) }
			isHint := follows("hint") || strings.EqualFold(name, "WithHint") && i == len(items)-1
			switch {
			case follows("advice"):
				report(items[i], `the attribute is called "advice"; want "hint"`)
			case !isHint:
			case i != len(items)-1:
				report(items[i], "want only one hint, as the last attribute")
			case name == "Info":
				report(items[i], "a line at INFO has a hint")
			default:
				for _, text := range p.texts(list.with(items[i]), true) {
					hints++
					checkTerms(items[i], text)
					if strings.Contains(text, unknown) {
						report(items[i], "the hint %q has a part with no known limit; put it in an attribute", text)
					} else if len(text) > maxHint {
						report(items[i], "the hint %q has %d characters; want at most %d", text, len(text), maxHint)
					}
				}
			}
		}
	}
	return problems, messages, hints
}

// messageOf returns the message of a call that may log at INFO or above, or nil.
func messageOf(call list) ast.Expr {
	if !call.isCall || len(call.items) == 0 {
		return nil
	}
	for i, arg := range call.items[:len(call.items)-1] {
		if slices.Contains([]string{"level", "LevelInfo", "LevelWarn", "LevelError"}, nameOf(arg)) {
			return call.items[i+1]
		}
	}

	switch {
	case call.receiver == "" || call.receiver == "http.":
	case slices.Contains([]string{"Info", "Warn", "Error", "Once"}, call.name):
		return call.items[0]
	case slices.Contains([]string{"InfoContext", "WarnContext", "ErrorContext"}, call.name):
		return call.items[1]
	case call.name == "Limited" && nameOf(call.items[0]) != "LevelDebug":
		return call.items[1]
	}
	return nil
}

// isPassedOn reports whether a message is a parameter of a function whose own calls count as logging.
func isPassedOn(msg site) (passed bool) {
	ast.Inspect(msg.fn, func(n ast.Node) bool {
		signature, ok := n.(*ast.FuncType)
		if !ok {
			return true
		}
		var names []string
		for _, field := range signature.Params.List {
			for _, id := range field.Names {
				names = append(names, id.Name)
			}
		}
		i := slices.Index(names, nameOf(msg.expr))
		passed = passed || i > 0 && names[i-1] == "level" || i == 0 && msg.fn.Name.Name == "Once"
		return true
	})
	return passed
}

func isString(e ast.Expr, s string) bool {
	literal, ok := e.(*ast.BasicLit)
	return ok && literal.Value == `"`+s+`"`
}

func (p *program) add(file string, code []byte) error {
	parsed, err := parser.ParseFile(p.files, file, code, parser.SkipObjectResolution)
	if err == nil {
		p.index(file, parsed)
	}
	return err
}

func newProgram() *program {
	return &program{files: token.NewFileSet(), values: map[name][]site{}, known: map[question][]string{}}
}
