package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/libcluster-go/cluster/internal/logs"
)

// sendTimeout bounds a send, which blocks only if the interface is stuck.
const sendTimeout = 100 * time.Millisecond

// A udpSocket is the real socket for one interface and address family. It shares its port with the other sockets, also
// of other processes.
type udpSocket struct {
	*net.UDPConn

	write func(packet []byte) (int, error)
}

func (s *udpSocket) Receive(buf []byte) (int, error) { return s.Read(buf) }

func (s *udpSocket) Send(packet []byte) error {
	if err := s.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	_, err := s.write(packet)
	return err
}

// listen opens a UDP socket for heartbeats on one interface, in one address family.
func (s Strategy) listen(ctx context.Context, p path) (socket, error) {
	network := "udp6"
	if p.group.Is4() {
		network = "udp4"
	}
	config := net.ListenConfig{Control: sharePort}
	conn, err := config.ListenPacket(ctx, network, ":"+strconv.Itoa(s.Port))
	if err != nil {
		return nil, logs.WithHint(fmt.Errorf("gossip: UDP port %d can't be opened: %w", s.Port, err),
			"check whether another program uses the UDP port in Port")
	}
	udp := &udpSocket{UDPConn: conn.(*net.UDPConn)}
	if err := udp.join(p, s.Port, s.TTL); err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: joining %s on interface %s: %w", p.group, p.name, err), conn.Close())
	}
	return udp, nil
}

// join makes the socket send on p's interface, and join p's multicast group there, unless p uses broadcast.
func (s *udpSocket) join(p path, port, hops int) error {
	i := &net.Interface{Index: p.index, Name: p.name}
	to := &net.UDPAddr{IP: p.group.AsSlice(), Port: port}
	if p.group.Is6() {
		conn := ipv6.NewPacketConn(s.UDPConn)
		s.write = func(packet []byte) (int, error) { return conn.WriteTo(packet, nil, to) }
		return errors.Join(conn.SetMulticastInterface(i), conn.SetMulticastHopLimit(hops), conn.JoinGroup(i, to))
	}
	conn := ipv4.NewPacketConn(s.UDPConn)
	by := &ipv4.ControlMessage{IfIndex: i.Index} // for broadcasts
	s.write = func(packet []byte) (int, error) { return conn.WriteTo(packet, by, to) }
	if p.group.IsMulticast() {
		return errors.Join(conn.SetMulticastInterface(i), conn.SetMulticastTTL(hops), conn.JoinGroup(i, to))
	}

	// Some networks pass only packets that are addressed to their subnet, such as the internal
	// networks of Docker 20.10. But only 255.255.255.255 reaches other subnets on the same link.
	if p.broadcast.IsValid() {
		subnet := &net.UDPAddr{IP: p.broadcast.AsSlice(), Port: port}
		s.write = func(packet []byte) (int, error) {
			n, err := conn.WriteTo(packet, by, to)
			if _, subnetErr := conn.WriteTo(packet, by, subnet); subnetErr == nil {
				return len(packet), nil // one of the two is enough
			}
			return n, err
		}
	}
	return nil
}
