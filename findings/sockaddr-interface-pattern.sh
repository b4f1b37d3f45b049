#!/usr/bin/env bash
# hashicorp/go-sockaddr v1.0.7 treats an interface name as an unanchored regular expression. IfByName("eth1"), and with
# it the template {{ GetInterfaceIP "eth1" }}, which Consul, Nomad and Serf have in their configuration, also matches
# eth10 and veth1. If one of those comes first, its address is used. "^eth1$" means just that interface.
#
# Output on 2026-12-18:
#	eth1 matches: eth10 eth1 veth1
#	^eth1$ matches: eth1
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"

cat > main.go <<'GO'
package main

import (
	"fmt"
	"net"

	sockaddr "github.com/hashicorp/go-sockaddr"
)

func main() {
	var all sockaddr.IfAddrs
	for _, name := range []string{"eth10", "eth1", "veth1", "wlan0"} {
		all = append(all, sockaddr.IfAddr{SockAddr: sockaddr.MustIPAddr("192.0.2.1/24"), Interface: net.Interface{Name: name}})
	}
	for _, name := range []string{"eth1", "^eth1$"} {
		matched, _, err := sockaddr.IfByName(name, all)
		if err != nil {
			panic(err)
		}
		fmt.Print(name, " matches:")
		for _, i := range matched {
			fmt.Print(" ", i.Interface.Name)
		}
		fmt.Println()
	}
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/hashicorp/go-sockaddr@v1.0.7 >/dev/null 2>&1
out=$(go run .)
echo "$out"
[ "$out" = 'eth1 matches: eth10 eth1 veth1
^eth1$ matches: eth1' ]
