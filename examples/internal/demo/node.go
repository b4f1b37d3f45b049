package demo

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
)

// The demo passes the fields of a Node to its process in these variables.
const (
	envDir        = "QUICKSTART_NODE_DIR"
	envStatusAddr = "QUICKSTART_NODE_STATUS_ADDR"
)

// A Node connects the process of one node with the demo that started it.
type Node struct {
	Dir        string // the directory in which the nodes find each other
	StatusAddr string // where to serve the status page; empty means nowhere
}

// A report is a message from a node's process to the demo. It carries either a greeting or the node's current links.
type report struct {
	GreetedBy cluster.Node
	Links     []cluster.Node
}

// send writes a report to the standard output. That fails only if the demo is gone, which also stops the node.
func send(r report) { _ = json.NewEncoder(os.Stdout).Encode(r) }

// ShowLinks tells the demo which nodes this one is linked with.
func (Node) ShowLinks(nodes []cluster.Node) { send(report{Links: nodes}) }

// ShowGreeting tells the demo that a greeting has arrived.
func (Node) ShowGreeting(from cluster.Node) { send(report{GreetedBy: from}) }

// ServeStatus serves the page until the process exits, if this node has a StatusAddr.
func (n Node) ServeStatus(page http.Handler) error {
	if n.StatusAddr == "" {
		return nil
	}

	listener, err := net.Listen("tcp", n.StatusAddr)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: page, ReadHeaderTimeout: 10 * time.Second, MaxHeaderBytes: 16 << 10}
	go func() { _ = server.Serve(listener) }()
	return nil
}

// run runs the node until its standard input is closed, so that no node outlives the demo, even if the demo is killed.
func (n Node) run(runNode func(context.Context, Node) error) error {
	// A terminal sends these signals to all processes, but the demo stops the nodes itself.
	signal.Ignore(os.Interrupt, syscall.SIGHUP)
	slog.SetDefault(slog.New(slog.DiscardHandler)) // log lines would break the picture

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	err := runNode(ctx, n)

	// If the demo was killed, the last node cleans up. Remove fails while a directory is in use.
	entries, _ := os.ReadDir(n.Dir)
	for _, entry := range entries {
		if entry.IsDir() {
			_ = os.Remove(filepath.Join(n.Dir, entry.Name()))
		}
	}
	_ = os.Remove(n.Dir)

	return err
}
