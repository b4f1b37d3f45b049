//go:build docs

package docs_test

import (
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file works out which strings an expression can stand for. It follows variables, parameters, fields and results
// by their names alone, because type-checking all modules would be slow. So it may find too many strings.

// unknown stands for text that can't be derived from the code.
const unknown = "<?>"

// A program is an index of source code.
type program struct {
	files  *token.FileSet
	values map[name][]site // everything that is assigned to each name
	lists  []list

	known map[question][]string // the results of texts; nil while it works on one, which stops recursion
}

type question struct {
	site

	formats bool
}

// A name is something that has a value.
type name struct {
	kind  string // local, global, field, argument or result
	scope any    // the function of a local name, or else the directory; nil if the name is exported
	name  string // of the function, for an argument or a result
	index int    // of an argument or a result
}

// A site is an expression, and where it is.
type site struct {
	dir    string
	fn     *ast.FuncDecl
	expr   ast.Expr
	result int // which result is meant, if expr is a call
}

func (s site) with(e ast.Expr) site { return site{dir: s.dir, fn: s.fn, expr: e} }

func (s site) nameFor(kind, id string, index int) name {
	switch {
	case kind == "local":
		return name{kind, s.fn, id, index}
	case ast.IsExported(id):
		return name{kind, nil, id, index}
	default:
		return name{kind, s.dir, id, index}
	}
}

// A list holds the arguments of a call, or the elements of a composite literal.
type list struct {
	site

	isCall         bool
	receiver, name string
	items          []ast.Expr
}

// nameOf returns the last identifier of x or a.x.
func nameOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

func (p *program) index(file string, parsed *ast.File) {
	for _, decl := range parsed.Decls {
		fn, _ := decl.(*ast.FuncDecl)
		at := site{dir: path.Dir(file), fn: fn}
		var closureEnds token.Pos
		ast.Inspect(decl, func(n ast.Node) bool {
			if closure, ok := n.(*ast.FuncLit); ok {
				closureEnds = max(closureEnds, closure.End())
			}
			if _, returns := n.(*ast.ReturnStmt); !returns || n.Pos() > closureEnds { // a closure's results aren't fn's
				p.indexNode(at, n)
			}
			return true
		})
	}
}

func (p *program) indexNode(at site, n ast.Node) {
	set := func(kind, id string, index int, values []ast.Expr, i int) {
		value := at.with(values[min(i, len(values)-1)])
		if len(values) == 1 {
			value.result = i
		}
		key := at.nameFor(kind, id, index)
		p.values[key] = append(p.values[key], value)
	}
	variable := "local"
	if at.fn == nil {
		variable = "global"
	}

	switch n := n.(type) {
	case *ast.ValueSpec:
		for i := range n.Values {
			set(variable, n.Names[i].Name, 0, n.Values, i)
			if nameOf(n.Type) == "MisuseError" {
				set("argument", "MisuseError", 0, n.Values, i)
			}
		}
	case *ast.AssignStmt:
		for i, target := range n.Lhs {
			kind, values := variable, n.Rhs
			if _, ok := target.(*ast.SelectorExpr); ok {
				kind = "field"
			}
			if n.Tok == token.ADD_ASSIGN {
				values = []ast.Expr{&ast.BinaryExpr{X: target, Y: n.Rhs[0]}}
			}
			set(kind, nameOf(target), 0, values, i)
		}
	case *ast.KeyValueExpr:
		set("field", nameOf(n.Key), 0, []ast.Expr{n.Value}, 0)
	case *ast.ReturnStmt:
		for i := 0; at.fn != nil && len(n.Results) > 0 && i < at.fn.Type.Results.NumFields(); i++ {
			set("result", at.fn.Name.Name, i, n.Results, i)
		}
	case *ast.CompositeLit:
		p.lists = append(p.lists, list{site: at, items: n.Elts})
	case *ast.CallExpr:
		call := list{site: at, isCall: true, name: nameOf(n.Fun), items: n.Args}
		if method, ok := n.Fun.(*ast.SelectorExpr); ok {
			call.receiver = nameOf(method.X) + "."
		}
		p.lists = append(p.lists, call)
		for i := range n.Args {
			set("argument", call.name, i, n.Args, i)
		}
	}
}

// texts returns the strings that an expression can stand for. Unless formats is set, fmt.Sprintf counts as unknown.
func (p *program) texts(s site, formats bool) []string {
	q := question{s, formats}
	if _, ok := p.known[q]; !ok {
		p.known[q] = nil
		p.known[q] = p.derive(s, formats)
	}
	return p.known[q]
}

func (p *program) derive(s site, formats bool) []string {
	switch e := s.expr.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return []string{text}
		}
	case *ast.BinaryExpr:
		return concat(p.texts(s.with(e.X), formats), p.texts(s.with(e.Y), formats))
	case *ast.Ident:
		if names, isParameter := parameter(s, e); isParameter {
			return p.follow(formats, append(names, s.nameFor("local", e.Name, 0))...)
		}
		if local := s.nameFor("local", e.Name, 0); p.values[local] != nil {
			return p.follow(formats, local)
		}
		return p.follow(formats, s.nameFor("global", e.Name, 0))
	case *ast.SelectorExpr:
		return p.follow(formats, s.nameFor("field", e.Sel.Name, 0), s.nameFor("global", e.Sel.Name, 0))
	case *ast.CallExpr:
		return p.textsOfCall(s, e, formats)
	}
	return []string{unknown}
}

// parameter reports whether id is a parameter of the function around it, and returns the name of its arguments.
func parameter(s site, id *ast.Ident) (arguments []name, ok bool) {
	if s.fn == nil {
		return nil, false
	}
	index := 0
	for _, field := range s.fn.Type.Params.List {
		for _, n := range field.Names {
			if n.Name == id.Name {
				return []name{s.nameFor("argument", s.fn.Name.Name, index)}, true
			}
			index++
		}
	}
	return nil, false
}

func (p *program) follow(formats bool, names ...name) (all []string) {
	found := false
	for _, n := range names {
		for _, value := range p.values[n] {
			found, all = true, append(all, p.texts(value, formats)...)
		}
	}
	if !found {
		return []string{unknown}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (p *program) textsOfCall(s site, call *ast.CallExpr, formats bool) (all []string) {
	switch fn := nameOf(call.Fun); {
	case fn == "Or":
		for _, arg := range call.Args {
			all = append(all, p.texts(s.with(arg), formats)...)
		}
	case fn == "Sprintf" && formats:
		for _, format := range p.texts(s.with(call.Args[0]), formats) {
			all = append(all, p.format(s, format, call.Args[1:])...)
		}
	case fn == "SplitAdvice" && s.result == 1:
		// Advice reaches the log through function values, so take that of all errors.
		for _, advice := range p.follow(true, s.nameFor("result", "Advice", 0), s.nameFor("argument", "MisuseError", 0)) {
			if i := strings.LastIndex(advice, ": "); i >= 0 {
				all = append(all, advice[i+2:])
			}
		}
	case fn == "Cut" && s.result == 1 && isString(call.Args[1], "; "):
		for _, text := range p.texts(s.with(call.Args[0]), true) {
			if _, hint, ok := strings.Cut(text, "; "); ok {
				all = append(all, hint)
			}
		}
	default:
		return p.follow(formats, s.nameFor("result", fn, s.result))
	}
	return all
}

// format is like fmt.Sprintf. It takes each number to be as long as a port.
func (p *program) format(s site, format string, args []ast.Expr) []string {
	verb := regexp.MustCompile(`%[a-z]`)
	between := verb.Split(format, -1)
	all := between[:1]
	for i, v := range verb.FindAllString(format, len(args)) {
		values := []string{"65535"}
		if v != "%d" {
			values = p.texts(s.with(args[i]), true)
		}
		if v == "%q" {
			values = concat(concat([]string{`"`}, values), []string{`"`})
		}
		all = concat(concat(all, values), between[i+1:i+2])
	}
	return all
}

func concat(heads, tails []string) (all []string) {
	const most = 50 // a common name, such as err, has hundreds of values
	if len(heads) > most {
		heads = []string{unknown}
	}
	if len(tails) > most {
		tails = []string{unknown}
	}

	for _, head := range heads {
		for _, tail := range tails {
			all = append(all, head+tail)
		}
	}
	return all
}
