// Command cluster shows which nodes a source lists, and finds out why they aren't linked.
//
//	go install github.com/libcluster-go/cluster/cmd/cluster@latest
//	cluster discover dns://web.internal?port=4370
//	cluster doctor dns://web.internal?port=4370
//
// The URL stands for a discovery strategy. Package strategy/fromurl describes it. Its
// scheme is static, hostsfile, local, gossip, dns, kubernetes-dns, kubernetes or rancher.
// Without a URL, the environment variable CLUSTER_TOPOLOGY is used.
//
// # discover
//
// cluster discover prints the nodes that the source lists now, each on a line. Everything
// else goes to standard error. With -watch, it prints every answer of the source until it
// is interrupted. With -json, each answer is a JSON object on a line.
//
// # doctor
//
// cluster doctor follows the way from the source to each node: the source's answer, the
// node's name, its port, the handshake, the secret, the cluster's name, and the address
// that the node advertises. Finally it checks that all nodes are linked with each other.
// It stops at the first problem and says how to fix it. With -json, each check is a JSON
// object on a line.
//
// Run it where a node runs, with the environment of that node. It joins the cluster for a
// moment as a node named doctor, so your program sees that node connect and disconnect.
// Clusters that use certificates or no security at all can't be checked.
//
// # Exit status
//
//	0  the source lists nodes; doctor found no problem
//	1  the source can't be asked or lists no nodes; doctor found a problem
//	2  the command line or the URL is wrong
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/gossip"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/strategy/rancher"
	"github.com/libcluster-go/cluster/strategy/static"
)

// The exit statuses.
const (
	exitOK      = 0
	exitProblem = 1
	exitUsage   = 2
)

const usage = `usage: cluster discover [-watch] [-json] [URL]
       cluster doctor [-json] [URL]

URL is a source of nodes, such as dns://web.internal?port=4370, and $CLUSTER_TOPOLOGY
by default. See https://pkg.go.dev/github.com/libcluster-go/cluster/cmd/cluster.
`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr)) //nolint:gocritic // the process ends anyway
}

// run does what the arguments say and returns the exit status.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("cluster", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() { fmt.Fprint(stderr, usage) }
	asJSON, watch := flags.Bool("json", false, ""), flags.Bool("watch", false, "")
	command, url := "", ""
	for _, operand := range []*string{&command, &url} { // flags may stand anywhere
		if flags.Parse(args) != nil {
			return exitUsage
		}
		*operand, args = flags.Arg(0), flags.Args()[min(1, flags.NArg()):]
	}
	if flags.Parse(args) != nil {
		return exitUsage
	}
	if flags.NArg() > 0 || command != "discover" && (command != "doctor" || *watch) {
		flags.Usage()
		return exitUsage
	}
	url = cmp.Or(url, os.Getenv(fromurl.EnvTopology))
	strategy, err := fromurl.Parse(url, parsers())
	if err != nil {
		fmt.Fprintln(stderr, err)
		return exitUsage
	}
	s := source{strategy, slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{ReplaceAttr: withoutTime}))}
	p := printer{out: stdout, notes: stderr, json: *asJSON}
	if command == "doctor" && doctor(ctx, s, p) || command == "discover" && discover(ctx, s, *watch, p) {
		return exitOK
	}
	return exitProblem
}

// parsers returns the parser of each scheme.
func parsers() map[string]fromurl.Parser {
	const interval = 2 * time.Second // so that an empty answer is confirmed within collectFor
	return map[string]fromurl.Parser{
		"static":         fromurl.Fields(static.Strategy{}),
		"hostsfile":      fromurl.Fields(hostsfile.Strategy{}),
		"local":          fromurl.Fields(local.Strategy{}),
		"gossip":         fromurl.Fields(gossip.Strategy{}),
		"dns":            fromurl.Fields(dns.Strategy{Interval: interval}),
		"kubernetes-dns": fromurl.Fields(dns.Kubernetes{Interval: interval}),
		"kubernetes":     fromurl.Fields(kubernetes.Strategy{}),
		"rancher":        fromurl.Fields(rancher.Strategy{}),
	}
}

// A printer prints results: as JSON, or as text that may come with notes.
type printer struct {
	out, notes io.Writer
	json       bool
}

// print prints v, or calls text to do that.
func (p printer) print(v any, text func()) {
	if p.json {
		_ = json.NewEncoder(p.out).Encode(v) // as for text, there is nobody to tell
		return
	}
	text()
}

// count returns "1 node" or, for example, "3 nodes".
func count(nodes []cluster.Node) string {
	if len(nodes) == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", len(nodes))
}

func withoutTime(groups []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey && len(groups) == 0 {
		return slog.Attr{}
	}
	return a
}
