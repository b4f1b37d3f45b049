package hostaddr

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/hashicorp/go-sockaddr"
)

// A pipeline has one form: a source of addresses, followed by go-sockaddr's filters with constant arguments. We call
// those directly. Execute of text/template looks methods up by name, so the linker would keep the unused methods of
// every program that imports this library. That can double a program's size.

const wantPipeline = `want plain pipelines, such as {{ GetPrivateIP }}, {{ GetInterfaceIP "eth1" }} or ` +
	`{{ GetAllInterfaces | include "name" "eth1" | limit 1 | attr "address" }}; ` +
	"see https://pkg.go.dev/github.com/hashicorp/go-sockaddr/template"

var errForm = errors.New("unknown function, or one in the wrong place or with the wrong arguments")

// expand replaces each pipeline in text with its result.
func (h host) expand(text string) (string, error) {
	tree, defined := parse.New("address"), map[string]*parse.Tree{}
	tree.Mode = parse.SkipFuncCheck
	if _, err := tree.Parse(text, "", "", defined); err != nil {
		return "", fmt.Errorf("%w; %s", err, wantPipeline)
	}
	if len(defined) > 1 || defined[tree.Name] != tree {
		return "", errors.New("define and block aren't supported; " + wantPipeline)
	}

	var out strings.Builder
	for _, node := range tree.Root.Nodes {
		if plain, ok := node.(*parse.TextNode); ok {
			out.Write(plain.Text)
			continue
		}
		action, ok := node.(*parse.ActionNode)
		if !ok || len(action.Pipe.Decl) > 0 {
			return "", fmt.Errorf("%s isn't supported; %s", node, wantPipeline)
		}

		var result any
		for _, c := range sourceFirst(action.Pipe.Cmds) {
			var err error
			if result, err = h.run(c, result); err != nil {
				return "", fmt.Errorf("%s: %w; %s", c, err, wantPipeline)
			}
		}
		fmt.Fprint(&out, result)
	}
	return strings.TrimSpace(out.String()), nil
}

// sourceFirst rewrites `attr "name" GetAllInterfaces` as `GetAllInterfaces | attr "name"`, which means the same.
func sourceFirst(commands []*parse.CommandNode) []*parse.CommandNode {
	args := commands[0].Args
	last := len(args) - 1
	isSource := args[last].String() == "." || strings.HasPrefix(args[last].String(), "Get")
	if last == 0 || !isSource {
		return commands
	}
	return append([]*parse.CommandNode{{Args: args[last:]}, {Args: args[:last]}}, commands[1:]...)
}

// run runs one command of a pipeline. piped is the result of the previous command, or nil if there is none.
func (h host) run(c *parse.CommandNode, piped any) (result any, err error) {
	defer func() {
		if r := recover(); r != nil { // as text/template does
			err = fmt.Errorf("%v", r)
		}
	}()

	if text, ok := c.Args[0].(*parse.StringNode); ok && len(c.Args) == 1 && piped == nil {
		return text.Text, nil
	}

	if slices.ContainsFunc(c.Args, func(arg parse.Node) bool { return arg.Type() == parse.NodePipe }) {
		return nil, errors.New("parentheses aren't supported")
	}
	if c.Args[0].Type() == parse.NodeNumber {
		return nil, errors.New("a number can only be the argument of limit or offset")
	}

	form := c.Args[0].String() // with a word for each argument, as in "limit NUMBER"
	var args []string
	for _, arg := range c.Args[1:] {
		switch arg := arg.(type) {
		case *parse.StringNode:
			form, args = form+" TEXT", append(args, arg.Text)
		case *parse.NumberNode:
			form, args = form+" NUMBER", append(args, arg.Text)
		default:
			return nil, fmt.Errorf("%s is neither a number nor in quotes", arg)
		}
	}

	switch piped := piped.(type) {
	case nil:
		return h.source(form, args)
	case sockaddr.IfAddrs:
		return refine(form, args, piped)
	default:
		return nil, errors.New("only a list of interfaces can be piped into a function, but this one gets text")
	}
}

// refine passes a list of interfaces to one of go-sockaddr's functions.
func refine(form string, args []string, addrs sockaddr.IfAddrs) (any, error) {
	switch form {
	case "include TEXT TEXT":
		return sockaddr.IncludeIfs(args[0], args[1], addrs)
	case "exclude TEXT TEXT":
		return sockaddr.ExcludeIfs(args[0], args[1], addrs)
	case "math TEXT TEXT":
		return sockaddr.IfAddrsMath(args[0], args[1], addrs)
	case "sort TEXT":
		return sockaddr.SortIfBy(args[0], addrs)
	case "unique TEXT":
		return sockaddr.UniqueIfAddrsBy(args[0], addrs)
	case "limit NUMBER":
		if n, err := strconv.ParseUint(args[0], 0, strconv.IntSize); err == nil {
			return sockaddr.LimitIfAddrs(uint(n), addrs)
		}
	case "offset NUMBER":
		if n, err := strconv.ParseInt(args[0], 0, strconv.IntSize); err == nil {
			return sockaddr.OffsetIfAddrs(int(n), addrs)
		}
	case "attr TEXT":
		return sockaddr.IfAttrs(args[0], addrs)
	case "join TEXT TEXT":
		return sockaddr.JoinIfAddrs(args[0], args[1], addrs)
	}
	return nil, errForm
}
