package mesh

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"log/slog"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
)

// Port is the port that a mesh listens on by default.
const Port = 4370

// Config sets up a [Mesh]. Only Secrets or TLS (or an explicit Insecure) is required; every other
// field has a default that suits a data centre. Pass it to cluster.WithMesh.
//
// If Secrets, Cluster, Name, Bind or Advertise is empty, it is taken from the environment: CLUSTER_SECRET
// (separated by commas, and only without TLS and Insecure), CLUSTER_NAME, CLUSTER_NODE_NAME, CLUSTER_BIND and
// CLUSTER_ADVERTISE.
type Config struct {
	surroundings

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
	// Empty means the address of Bind. If Bind means all interfaces, the mesh picks the address from which this
	// host reaches the nodes of a static list, or else the one of the default route. It prefers IPv4, and logs
	// its choice. It chooses again when the network changes, for example when a VPN starts late. Behind NAT or
	// a mapped port, set Advertise.
	Advertise string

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

	// MaxPeers limits the number of peers. Further nodes are refused. It also limits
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

	// Logger receives problems, such as refusals, at level Warn, and peers going up and down at
	// level Debug. The first line, at level Info, has the listening address, the advertised address
	// and why it was chosen, and the cluster's name. The handler runs on a separate goroutine. Nil
	// means the supervisor's logger.
	Logger *slog.Logger
}

type surroundings = hidden.Value[contract.Surroundings]

// NewSecret returns a value for Config.Secrets: 32 random bytes in base64.
func NewSecret() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails: crypto/rand ends the program instead
	return base64.RawStdEncoding.EncodeToString(b[:])
}
