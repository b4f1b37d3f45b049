package mesh

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/internal/config/env"
	"github.com/libcluster-go/cluster/internal/config/secret"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/address"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Port is the port that a mesh listens on by default: 4370.
const Port = address.DefaultPort

// Config sets up a [Mesh]. Only Secrets or TLS (or an explicit Insecure) is required; every other
// field has a default that suits a data centre. New copies what it needs, and doesn't modify the
// Config.
//
// If Secrets, Cluster, Name, Bind or Advertise is empty, it is taken from the environment: CLUSTER_SECRET
// (separated by commas, and only without TLS and Insecure), CLUSTER_NAME, CLUSTER_NODE_NAME, CLUSTER_BIND and
// CLUSTER_ADVERTISE.
type Config struct {
	// Cluster is the name of the cluster, at most 255 bytes. Nodes with different names refuse each
	// other, which separates clusters that share a secret. An empty name matches only another empty
	// name.
	Cluster string

	// Secrets authenticate both ends of a connection, and are never sent. A dialler tries them in
	// order, and an acceptor accepts any of them. So a secret is changed in two steps: [new, old]
	// everywhere, then [new]. Each must be at least 16 bytes long and contain 8 distinct bytes;
	// [NewSecret] generates a suitable one.
	Secrets []string

	// TLS authenticates nodes by certificates, instead of Secrets or in addition. The mesh
	// uses a copy that allows only TLS 1.3 and has both sides verify, so RootCAs and
	// ClientCAs are required. A dialler verifies the host that it has dialled, or ServerName if that is
	// set.
	//
	// InsecureSkipVerify requires VerifyConnection or VerifyPeerCertificate. That callback then
	// replaces RootCAs, and also ClientCAs if ClientCAs is nil.
	//
	// To change certificates at run time, use GetCertificate, GetClientCertificate and
	// GetConfigForClient. To change authorities at run time, verify in VerifyConnection.
	//
	// go-spiffe's tlsconfig.MTLSClientConfig and MTLSServerConfig both work unchanged. If only
	// GetClientCertificate provides a certificate, the mesh also uses it when accepting. With
	// RequireAnyClientCert and neither RootCAs nor ClientCAs, the callback also verifies when dialling.
	//
	// Without VerifyPeer, every certificate of these authorities makes its holder a member. Don't
	// name an authority that also signs for other services.
	//
	// Linked nodes check for renewed certificates, more often as expiry approaches. A link and its streams
	// end only if the peer's certificate expires without having been renewed.
	TLS *tls.Config

	// VerifyPeer ties a certificate to a node. Both sides call it for each address that
	// the peer advertises, possibly from several goroutines at once. An error refuses the
	// connection, and the peer is told its text. Nil means that any verified certificate
	// may be used by any node. It requires TLS.
	VerifyPeer func(state tls.ConnectionState, n transport.Node) error

	// Insecure turns off encryption and authentication: anybody who reaches the port is a
	// member. It can't be combined with Secrets or TLS.
	Insecure bool

	// Bind is the "host:port" to listen on. The host is an IP address, a
	// go-sockaddr template such as {{ GetInterfaceIP "eth1" }}, or empty for all
	// interfaces; port 0 takes a free one. Empty means ":4370".
	//
	// A template that finds no address is an error. Unlike in go-sockaddr 1.0.7,
	// GetInterfaceIP "eth1" doesn't match eth10 (write "^eth" for a pattern),
	// 2001::/16 isn't private, and the Get…IP functions skip link-local addresses
	// and interfaces that are down.
	Bind string

	// Advertise is the address at which other nodes reach this one: "host" or "host:port". Several
	// may be given, separated by spaces or commas (dual stack); the first one names the node. Each
	// may be a go-sockaddr template, as in Bind. The port defaults to the listening port.
	//
	// Empty means the address of Bind. If Bind means all interfaces, the mesh picks this host's address in
	// Toward, or the source address of the route to those nodes, or else the source address of the default
	// route. The log reports the choice and the reason. The mesh chooses again when an interface or route
	// appears, such as a VPN that starts late, or when connections with other nodes turn out to use another
	// address. The links are then re-established. A host that is listed with both IPv4 and IPv6 advertises
	// IPv4. Behind NAT or a mapped port, set Advertise.
	Advertise string

	// Toward lists nodes that this one will talk to, and may include this node. It only helps to
	// choose the advertised address if Advertise is empty. Host name lookups are limited to two
	// seconds. Nil means that the nodes aren't known.
	Toward []transport.Node

	// Name goes before the @ in this node's name. A node with a unique name keeps its keys when it restarts at
	// another address. Empty means none.
	Name string

	// Meta is sent to every peer, which sees it in [transport.Member]; SetMeta changes it later.
	// Keys and values may total 16 KiB, counting 4 extra bytes per pair.
	Meta map[string]string

	// Heartbeat is how long a link may be silent before it is pinged. With N idle peers,
	// pings cost about N × 80 µs of CPU per heartbeat. Zero means 2 seconds; the minimum
	// is 10 ms.
	Heartbeat time.Duration

	// DownAfter is how long a link may be silent before it is closed, which happens within
	// another half second. TCP doubles its pause after each retransmission, so a link
	// survives a network outage of about (DownAfter - Heartbeat) / 2. With the defaults, in a
	// data centre, it survives 5 seconds: reliably on Linux 6.15 and later, and usually on older
	// kernels. Zero means 10 seconds; the minimum is twice Heartbeat.
	DownAfter time.Duration

	// HandshakeTimeout limits the time from dialling or accepting until the link or stream
	// is established. Four round trips are added for a distant node, and the dialler of a link waits at
	// least twice as long once the other node has proved itself. Zero means 5 seconds.
	HandshakeTimeout time.Duration

	// MaxPeers limits the number of peers. Further nodes are refused with [CodeFull]. It also limits
	// how many members each peer can report, and the memory for their records. Use the same value on
	// all nodes: a member that a node has to ignore may run a singleton unnoticed. Zero means 4096.
	MaxPeers int

	// MaxMessage limits the bytes of a message, request or reply, whether sent or
	// received. Between two nodes the smaller limit holds, and the sender gets
	// [ErrTooLarge]. Zero means 16 MiB, which is the maximum.
	MaxMessage int

	// ReceiveQueue is how many bytes from one peer may wait for one handler, or be on their
	// way to it, before that peer's [Mesh.Send] waits. Each message counts 64 bytes more than
	// its data, and the last may exceed the limit. Zero means 1 MiB, plus 128 KiB for each
	// millisecond of the round trip, up to 16 MiB. The maximum is 512 MiB.
	ReceiveQueue int

	// ReceiveLarge limits the memory for messages, requests and replies that are larger than
	// ReceiveQueue, in bytes, for all peers together. Senders wait until memory is free. One subject gets
	// about half of the memory that other subjects don't use, and one peer can reserve memory for at most
	// four messages. To avoid deadlocks, the limit may be exceeded by one reply, and by one request at each
	// of the three levels of nested requests (see [Responder]). Replies that wait to be sent don't count.
	// Zero means 256 MiB; the minimum is twice MaxMessage.
	ReceiveLarge int

	// MaxRequests is how many requests from one peer to one subject are handled at once, as long
	// as their data fits in 64 MiB. Further callers wait. Nested requests, which responders make with their
	// context, have the same limit again at each of three levels. Zero means 4096; the maximum is 1<<20.
	MaxRequests int

	// Resolver looks up host names at every attempt to connect. A slow lookup may outlast the
	// attempt by up to two minutes; its answer then serves the next one. Nil means
	// [net.DefaultResolver].
	Resolver Resolver

	// Network carries the connections. Package meshtest sets it. Nil means this machine's TCP.
	Network Network

	// Logger receives problems, such as refusals, at level Warn, and peers going up and down at
	// level Debug. The first line, at level Info, has the listening address, the advertised address
	// and why it was chosen, and the cluster's name. The handler runs on a separate goroutine. Nil
	// means [slog.Default].
	Logger *slog.Logger
}

// A Resolver looks up host names, like [net.Resolver]. It must be safe for concurrent use, and
// should return soon after ctx is done.
type Resolver interface {
	// LookupNetIP returns the addresses of a host. The network is "ip". If that
	// takes over half a second, the mesh also asks for "ip4" and "ip6".
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// NewSecret returns a value for Config.Secrets: 32 random bytes in base64.
func NewSecret() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails: crypto/rand ends the program instead
	return base64.RawStdEncoding.EncodeToString(b[:])
}

// complete fills in the defaults, and copies the data that the mesh reads later. Its error names
// each invalid field, its value, and the valid values.
func (c *Config) complete() error {
	const shortest = 10 * time.Millisecond
	if len(c.Secrets) == 0 && c.TLS == nil && !c.Insecure {
		c.Secrets, _ = env.Secrets() // checkSecurity reports that there are none
	}
	c.Cluster = env.Or(c.Cluster, env.Name)
	c.Name = env.Or(c.Name, env.NodeName)
	c.Advertise = env.Or(c.Advertise, env.Advertise)
	c.Bind = cmp.Or(env.Or(c.Bind, env.Bind), fmt.Sprintf(":%d", Port))
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Resolver = cmp.Or[Resolver](c.Resolver, net.DefaultResolver)
	c.Meta, c.Toward = maps.Clone(c.Meta), slices.Clone(c.Toward)
	err := errors.Join(
		completeField("Heartbeat", &c.Heartbeat, 2*time.Second, shortest),
		completeField("HandshakeTimeout", &c.HandshakeTimeout, 5*time.Second, shortest),
		completeField("MaxPeers", &c.MaxPeers, 4096, 1),
		completeField("MaxMessage", &c.MaxMessage, wire.MaxData, 1),
		completeField("ReceiveQueue", &c.ReceiveQueue, 0, 0),
		completeField("MaxRequests", &c.MaxRequests, 4096, 1))
	return errors.Join(c.checkSecurity(), c.checkRest(), err,
		completeField("DownAfter", &c.DownAfter, 10*time.Second, 2*c.Heartbeat),
		completeField("ReceiveLarge", &c.ReceiveLarge, 256<<20, 2*c.MaxMessage))
}

// completeField sets a zero field to its default, and rejects a value below the minimum.
func completeField[T int | time.Duration](name string, field *T, byDefault, minimum T) error {
	*field = cmp.Or(*field, max(byDefault, minimum))
	if *field < minimum {
		return fmt.Errorf("mesh: Config.%s is %v; want at least %v, or zero for the default", name, *field, minimum)
	}
	return nil
}

func (c *Config) checkSecurity() (err error) {
	switch {
	case c.Insecure && len(c.Secrets) > 0:
		return fmt.Errorf("mesh: Config.Insecure is true and Config.Secrets has %d: set one of the two", len(c.Secrets))
	case c.Insecure && c.TLS != nil:
		return errors.New("mesh: Config.Insecure is true and Config.TLS is set: set one of the two")
	case !c.Insecure && len(c.Secrets) == 0 && c.TLS == nil:
		return errors.New("mesh: CLUSTER_SECRET is not set and Config.Secrets is empty: " +
			"give every node the same secret, such as the output of `openssl rand -base64 32`, " +
			"or set Config.TLS, or Config.Insecure for a mesh that anyone may join")
	case c.VerifyPeer != nil && c.TLS == nil:
		return errors.New("mesh: Config.VerifyPeer is set and Config.TLS is not, so there are no certificates to verify: set TLS, too")
	case c.TLS != nil:
		err = auth.CheckTLS(c.TLS)
	}
	if len(c.Secrets) > 0 {
		err = errors.Join(err, checkSecrets("Config.Secrets", c.Secrets))
	}
	return err
}

func (c *Config) checkRest() error {
	switch _, err := transport.ParseNode(string(named(c.Name, "host:1"))); {
	case err != nil:
		return fmt.Errorf("mesh: %s %q: %w", env.Origin(c.Name, "Config.Name", env.NodeName), c.Name, err)
	case len(c.Cluster) > wire.MaxCluster:
		return fmt.Errorf("mesh: %s has %d bytes; want at most %d",
			env.Origin(c.Cluster, "Config.Cluster", env.Name), len(c.Cluster), wire.MaxCluster)
	case c.MaxMessage > wire.MaxData:
		return fmt.Errorf("mesh: Config.MaxMessage is %d; want at most %d", c.MaxMessage, wire.MaxData)
	case c.ReceiveQueue > wire.MaxCredit:
		return fmt.Errorf("mesh: Config.ReceiveQueue is %d; want at most %d", c.ReceiveQueue, wire.MaxCredit)
	case c.MaxRequests > wire.MaxRequests:
		return fmt.Errorf("mesh: Config.MaxRequests is %d; want at most %d", c.MaxRequests, wire.MaxRequests)
	}
	return checkMeta("Config.Meta", c.Meta)
}

func checkSecrets(field string, secrets []string) error {
	if len(secrets) == 0 || len(secrets) > wire.MaxSecrets {
		origin := env.Origin(strings.Join(secrets, ","), field, env.Secret)
		return fmt.Errorf("mesh: %s has %d secrets; want 1 to %d", origin, len(secrets), wire.MaxSecrets)
	}
	for i, s := range secrets {
		if err := secret.Check(s); err != nil {
			origin := env.SecretOrigin(s, fmt.Sprintf("%s[%d]", field, i))
			return fmt.Errorf("mesh: %s %w; `openssl rand -base64 32` makes a good one", origin, err)
		}
	}
	return nil
}

func checkMeta(what string, meta map[string]string) error {
	size := 0
	for k, v := range meta {
		size += len(k) + len(v) + 4
	}
	if size > wire.MaxMeta {
		return fmt.Errorf("mesh: %s has %d bytes; want at most %d", what, size, wire.MaxMeta)
	}
	return nil
}
