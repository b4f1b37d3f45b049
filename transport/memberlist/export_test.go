package memberlist

import "github.com/libcluster-go/cluster/transport"

// A Transport is a node without a supervisor.
type Transport = swimTransport

// Listen starts a node without a supervisor.
func Listen(c Config) (*Transport, error) { return listen(c) }

// PushPull exchanges the lists of members with a node, even if that node is a member or this one is leaving.
func (t *swimTransport) PushPull(n transport.Node) error {
	_, err := t.list.Join([]string{string(n)})
	return err
}
