package main

import (
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// The protocol lets a peer announce any bytes as a role or as a singleton's name. A node's name is no more trusted.
func TestAPeersNamesForgeNoLine(t *testing.T) {
	const name = "tenant\nok       all is well"
	var peer node
	peer.Member = transport.Member{Node: name, Instance: "1", State: transport.Ready, Roles: []string{name}}
	peer.Offers = []linkapi.Offer{{Name: name, Stage: linkapi.Running, MinMembers: 1}}
	s := survey{nodes: []node{peer}}

	var out strings.Builder
	checks := append(s.checkSingletons(), s.checkReadiness(peer), check{Node: name, Error: "down", Fix: "start " + name})
	for _, c := range checks {
		c.print(&printer{out: &out})
	}
	if text := out.String(); strings.Contains(text, "\nok       all") || strings.Count(text, `tenant\nok`) != 2 {
		t.Errorf("the doctor printed\n%swant no forged line, and the escaped role and singleton", text)
	}
}
