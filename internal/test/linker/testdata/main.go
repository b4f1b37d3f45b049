// This program uses the root, the layers and every strategy. It is built, but never run.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/gossip"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/strategy/rancher"
	"github.com/libcluster-go/cluster/strategy/sqltable"
	"github.com/libcluster-go/cluster/strategy/static"
)

type canary struct{}

// String is called by package fmt.
func (*canary) String() string { return "canary" }

// NeverCalled could only be reached through reflection.
func (*canary) NeverCalled() { fmt.Println("never") }

func main() {
	ctx := context.Background()
	topologies, _ := fromurl.Topologies(os.Args[1], map[string]fromurl.Parser{
		"dns":        fromurl.Fields(dns.Strategy{}),
		"headless":   fromurl.Fields(dns.Kubernetes{}),
		"gossip":     fromurl.Fields(gossip.Strategy{}),
		"hostsfile":  fromurl.Fields(hostsfile.Strategy{}),
		"kubernetes": fromurl.Fields(kubernetes.Strategy{}),
		"local":      fromurl.Fields(local.Strategy{}),
		"rancher":    fromurl.Fields(rancher.Strategy{}),
		"sqltable":   fromurl.Fields(sqltable.Strategy{}),
		"static":     fromurl.Fields(static.Strategy{}),
	})
	sup, _ := cluster.New(topologies)
	values, _ := keyed.New(sup, "values", keyed.Options[int]{})
	online, _ := presence.New[int](sup, "online", presence.Options{})
	fmt.Println(online.Track, online.Watch)
	method := rpc.Method[string, int]{Name: "method"}

	fmt.Println(&canary{}, cluster.Start, cluster.WatchNodes, cluster.Poll, singleton.Run(ctx, sup, singleton.Job{}), sup.Status)
	fmt.Println(values.Do, values.Each, method.Serve, method.CallOwner)
	fmt.Println(web.Serve(ctx, sup, &http.Server{Handler: statushttp.Handler(sup)}, web.Options{}))
}
