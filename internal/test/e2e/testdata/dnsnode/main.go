// Command dnsnode runs the topologies in CLUSTER_TOPOLOGY. With the argument "serve", it is
// also a name server: web.prod.test leads to 10.77.0.2, and every name below wild.test to a
// host that doesn't exist. The arguments "slow", "no-aaaa" and "no-udp" add faults.
package main

import (
	"context"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/static"
	miekg "github.com/miekg/dns"
)

func main() {
	if has("serve") {
		network := "udp"
		if has("no-udp") {
			network = "tcp"
		}
		go func() { log.Fatal(miekg.ListenAndServe(":53", network, miekg.HandlerFunc(answer))) }()
	}

	topologies, err := fromurl.Topologies(os.Getenv("CLUSTER_TOPOLOGY"), map[string]fromurl.Parser{
		"dns":    fromurl.Fields(dns.Strategy{}),
		"static": fromurl.Fields(static.Strategy{}),
	})
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(cluster.Run(context.Background(), topologies))
}

func has(arg string) bool { return slices.Contains(os.Args, arg) }

func answer(w miekg.ResponseWriter, query *miekg.Msg) {
	q := query.Question[0]
	if has("no-aaaa") && q.Qtype == miekg.TypeAAAA {
		return
	}
	if has("slow") {
		time.Sleep(3 * time.Second)
	}

	reply := new(miekg.Msg).SetReply(query)
	reply.RecursionAvailable = true
	var records []string
	switch {
	case q.Name == "web.prod.test.":
		records = []string{"A 10.77.0.2", "SRV 0 0 4370 web.prod.test."}
	case strings.HasSuffix(q.Name, ".wild.test."):
		records = []string{"A 10.77.0.99"}
	default:
		reply.Rcode = miekg.RcodeNameError
	}

	for _, text := range records {
		if rr, err := miekg.NewRR(q.Name + " 1 " + text); err == nil && rr.Header().Rrtype == q.Qtype {
			reply.Answer = append(reply.Answer, rr)
		}
	}
	_ = w.WriteMsg(reply) // the client asks again
}
