package hostaddr

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/hashicorp/go-sockaddr"
)

// This file stands in for Execute of text/template. Execute looks methods up by name, so the linker would keep the
// unused methods of every program that imports this library. That can double a program's size.
//
// Only plain pipelines are evaluated: functions, strings, integers, the dot and parentheses. They give the same text as
// with Execute. Everything else is an error.

const wantPipeline = `want plain pipelines, such as {{ GetAllInterfaces | include "name" "eth1" | attr "address" }}`

// An evaluator evaluates the pipelines of a template.
type evaluator struct {
	funcs map[string]any // each has a fixed number of parameters, and returns a value and maybe an error
	dot   sockaddr.IfAddrs
}

// execute replaces each pipeline in text with its result.
func (e evaluator) execute(text string) (string, error) {
	tree, defined := parse.New("address"), map[string]*parse.Tree{}
	tree.Mode = parse.SkipFuncCheck // call gives better advice
	if _, err := tree.Parse(text, "", "", defined); err != nil {
		return "", fmt.Errorf("%w; %s", err, wantPipeline)
	}
	if len(defined) > 1 || defined[tree.Name] != tree {
		return "", errors.New("define and block aren't supported; " + wantPipeline)
	}

	var out strings.Builder
	for _, node := range tree.Root.Nodes {
		value, err := e.value(node)
		if err != nil {
			return "", err
		}
		fmt.Fprint(&out, value)
	}
	return out.String(), nil
}

// value evaluates a node that gets no arguments.
func (e evaluator) value(node parse.Node) (any, error) {
	switch n := node.(type) {
	case *parse.TextNode:
		return string(n.Text), nil
	case *parse.StringNode:
		return n.Text, nil
	case *parse.NumberNode:
		looksLikeFloat := strings.ContainsAny(n.Text, "eE") // as -0xe does to Execute
		if i, err := strconv.ParseInt(n.Text, 0, strconv.IntSize); err == nil && !looksLikeFloat {
			return int(i), nil
		}
	case *parse.DotNode:
		return e.dot, nil
	case *parse.IdentifierNode:
		return e.call(n.Ident, nil, nil)
	case *parse.ActionNode:
		return e.value(n.Pipe)
	case *parse.PipeNode:
		if len(n.Decl) == 0 {
			return e.pipeline(n.Cmds)
		}
	}
	return nil, fmt.Errorf("%s isn't supported; %s", node, wantPipeline)
}

// pipeline passes the result of each command to the next, as its last argument.
func (e evaluator) pipeline(commands []*parse.CommandNode) (result any, err error) {
	for _, c := range commands {
		head, args := c.Args[0], c.Args[1:]
		switch name, isFunc := head.(*parse.IdentifierNode); {
		case isFunc:
			result, err = e.call(name.Ident, args, result)
		case len(args) == 0 && result == nil:
			result, err = e.value(head)
		default:
			err = fmt.Errorf("%s gets arguments, but is no function; %s", head, wantPipeline)
		}
		if err != nil {
			return nil, err
		}
	}
	return result, nil
}

// call calls a function. piped is the result of the previous command, or nil if there is none.
func (e evaluator) call(name string, nodes []parse.Node, piped any) (any, error) {
	if e.funcs[name] == nil {
		known := strings.Join(slices.Sorted(maps.Keys(e.funcs)), ", ")
		return nil, fmt.Errorf("there is no function %s; want a string in quotes, or one of %s", name, known)
	}
	f := reflect.ValueOf(e.funcs[name])
	want := parameters(f.Type())

	args, err := e.arguments(nodes, want)
	if err != nil {
		return nil, err
	}
	if piped != nil {
		args = append(args, reflect.ValueOf(piped))
	}

	var got []reflect.Type
	for _, arg := range args {
		got = append(got, arg.Type())
	}
	if !slices.Equal(got, want) {
		return nil, fmt.Errorf("%s got %s; want %s", name, describe(got), describe(want))
	}

	result, err := invoke(f, args)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; want arguments as in https://pkg.go.dev/github.com/hashicorp/go-sockaddr/template",
			name, err)
	}
	return result, nil
}

// arguments evaluates the arguments of a function. As in Go, a number takes the type of its parameter if it fits.
func (e evaluator) arguments(nodes []parse.Node, want []reflect.Type) ([]reflect.Value, error) {
	args := make([]reflect.Value, len(nodes))
	for i, node := range nodes {
		if n, ok := node.(*parse.NumberNode); ok && i < len(want) {
			switch kind := want[i].Kind(); {
			case kind == reflect.Int && n.IsInt:
				args[i] = reflect.ValueOf(int(n.Int64))
				continue
			case kind == reflect.Uint && n.IsUint:
				args[i] = reflect.ValueOf(uint(n.Uint64))
				continue
			}
		}

		value, err := e.value(node)
		if err != nil {
			return nil, err
		}
		args[i] = reflect.ValueOf(value)
	}
	return args, nil
}

// parameters returns the types of a function's parameters.
func parameters(f reflect.Type) []reflect.Type {
	types := slices.Collect(f.Ins())
	if i := slices.Index(types, reflect.TypeFor[any]()); i >= 0 {
		types[i] = reflect.TypeFor[sockaddr.IfAddrs]() // attr takes any value, but fails for the others
	}
	return types
}

// describe names the types of arguments for someone who writes templates.
func describe(types []reflect.Type) string {
	if len(types) == 0 {
		return "no arguments"
	}

	words := map[reflect.Kind]string{
		reflect.String: "a string",
		reflect.Int:    "an integer",
		reflect.Uint:   "a count of 0 or more",
		reflect.Slice:  "a list of interfaces",
	}
	var all []string
	for _, t := range types {
		all = append(all, words[t.Kind()])
	}
	return strings.Join(all, ", then ")
}

// invoke calls a function whose arguments fit. Like Execute, it turns a panic of the function into an error.
func invoke(f reflect.Value, args []reflect.Value) (result any, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
	}()

	results := f.Call(args)
	err, _ = reflect.TypeAssert[error](results[len(results)-1])
	return results[0].Interface(), err
}
