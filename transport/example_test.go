package transport_test

import (
	"fmt"

	"github.com/libcluster-go/cluster/transport"
)

// Each node has one spelling, so nodes can be compared with ==.
func ExampleParseNode() {
	n, err := transport.ParseNode("web@HOST.example:4370")
	fmt.Println(n, n.Addr(), n.Port(), err)
	// Output: web@host.example:4370 host.example:4370 4370 <nil>
}
