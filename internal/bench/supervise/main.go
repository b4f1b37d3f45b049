// Command supervise measures what a supervisor costs, and prints the seconds of CPU time and
// of elapsed time:
//
//	supervise unreachable  # 3,000 nodes that can't be reached, for a minute
//	supervise topologies   # 1,000 topologies, until all of their nodes are linked
//
// It only uses what old versions of the package have as well, so that package against can
// build it with one of them.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/memory"
)

func main() {
	if len(os.Args) != 2 {
		fatal(errors.New("want one argument: unreachable or topologies"))
	}
	network := memory.New()
	self, err := network.Join("self:1")
	if err != nil {
		fatal(err)
	}
	var topologies []cluster.Topology
	nodes := 0
	switch os.Args[1] {
	case "unreachable":
		var hosts []string
		for i := range 3000 {
			hosts = append(hosts, fmt.Sprintf("node%d:1", i))
		}
		topologies = []cluster.Topology{{Name: "all", Strategy: static.Strategy{Hosts: hosts}}}
	case "topologies":
		nodes = 1000
		for i := range nodes {
			host := fmt.Sprintf("node%d:1", i)
			if _, err := network.Join(cluster.Node(host)); err != nil {
				fatal(err)
			}
			topologies = append(topologies, cluster.Topology{Name: host, Strategy: static.Strategy{Hosts: []string{host}}})
		}
	default:
		fatal(fmt.Errorf("unknown workload %q; want unreachable or topologies", os.Args[1]))
	}
	before, began := cpu(), time.Now()
	sup, err := cluster.Start(context.Background(), topologies, cluster.WithTransport(self), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		fatal(err)
	}
	if nodes == 0 {
		time.Sleep(time.Minute)
	} else if err := sup.WaitNodes(context.Background(), nodes); err != nil {
		fatal(err)
	}
	fmt.Println((cpu() - before).Seconds(), time.Since(began).Seconds())
}

func cpu() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "supervise:", err)
	os.Exit(1)
}
