package mesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A specClient is an independent implementation of a dialler, based only on SPEC.md and the
// standard library.
type specClient struct {
	t    *testing.T
	conn *tls.Conn
}

func dialSpecClient(t *testing.T, m *control) *specClient {
	t.Helper()
	conn, err := net.Dial("tcp", m.Addr().String())
	must(t, err)
	return newSpecClient(t, conn)
}

func newSpecClient(t *testing.T, raw net.Conn) *specClient {
	t.Helper()
	conn := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"libcluster/1"}, InsecureSkipVerify: true, //nolint:gosec // as SPEC.md requires
	})
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(testTimeout))
	must(t, conn.Handshake())
	return &specClient{t, conn}
}

func (s *specClient) send(kind byte, payload string) {
	s.t.Helper()
	frame := binary.BigEndian.AppendUint32([]byte{kind, 0}, uint32(len(payload)))
	if _, err := s.conn.Write(append(frame, payload...)); err != nil {
		s.t.Fatal(err)
	}
}

// receive skips to the next frame of the given type, and returns its payload.
func (s *specClient) receive(kind byte) string {
	s.t.Helper()
	for {
		var header [6]byte
		if _, err := io.ReadFull(s.conn, header[:]); err != nil {
			s.t.Fatalf("waiting for a frame of type %d: %v", kind, err)
		}

		payload := make([]byte, binary.BigEndian.Uint32(header[2:]))
		if _, err := io.ReadFull(s.conn, payload); err != nil {
			s.t.Fatal(err)
		}
		if header[0] == kind {
			return string(payload)
		}
	}
}

// prove sends the dialler's proof, and verifies the acceptor's.
func (s *specClient) prove() {
	s.t.Helper()
	proofD := proofFor(s.conn, testSecret, "D", nil)
	s.send(1, "L"+string(proofD))
	if answer := s.receive(2); answer[:32] != string(proofFor(s.conn, testSecret, "A", proofD)) {
		s.t.Fatal("proof_A is invalid")
	}
}

// link completes the handshake.
func (s *specClient) link() {
	s.t.Helper()
	s.prove()
	s.send(3, "\x00\x01"+"\x00\x09"+ // versions
		strings.Repeat("\xff", 16)+ // the greatest instance, so the other side is the decider
		"\x00\x00"+"\x00\x10stranger@h:65535"+"\x00\x01"+"\x00\x07h:65535"+
		strings.Repeat("\x00\x10\x00\x00", 4)+"\x00\x00\x00\x12"+strings.Repeat("\x00", 18)) // limits, an empty record
	s.receive(4)
	s.send(33, "\x00\x00") // no backlog
}

// An independent implementation links, learns the peers, and exchanges messages.
func TestIndependentImplementation(t *testing.T) {
	t.Parallel()
	got := make(chan Message, 1)
	m := listen(t, nil)
	RespondAll(t, m, map[string]Responder{"echo": echo})
	HandleAll(t, m, map[string]Handler{"greet": func(_ context.Context, msg Message) { got <- msg }})
	connect(t, listen(t, nil), m)
	s := dialSpecClient(t, m)
	s.link()
	s.send(24, strings.Repeat("\x00", 16)+"newer") // a different digest, and an unknown field
	if peers := s.receive(11); !strings.Contains(peers, "\x00\x10stranger@h:65535") {
		t.Errorf("got peers %q, want a list that includes the client", peers)
	}
	if digest := s.receive(24); len(digest) != 16 {
		t.Errorf("got digest %q, want 16 bytes", digest)
	}

	s.send(99, "unknown frame type")
	s.send(8, "8 bytes.")
	if pong := s.receive(9); pong != "8 bytes." {
		t.Errorf("got pong %q, want the ping's payload", pong)
	}
	s.send(16, "\x05greet\x00\x00hello")
	if msg := <-got; string(msg.Data) != "hello" || msg.From != "stranger@h:65535" {
		t.Errorf("got message %+v, want hello from the client", msg)
	}
	if credit := s.receive(32); credit != "\x00\x00\x00\x45"+"\x00\x00\x05greet" {
		t.Errorf("got credit %q, want 69 bytes for greet", credit)
	}

	s.send(19, "\x00\x00\x00\x01"+"\x11"+"\x00\x01\x86\xa0"+"\x01\x00\x04echo") // a request of 100,000 bytes
	if grant := s.receive(34); grant != "\x00\x00\x00\x01\x01" {
		t.Errorf("got grant %q, want a reservation for number 1", grant)
	}
	noTimeout := strings.Repeat("\x00", 8)
	request := "8 bytes." + noTimeout + "\x00\x04echo\x00\x00" + strings.Repeat("0123456789", 9999)[:100_000-24]
	s.send(20, "\x00\x00\x00\x01"+request[:60_000])
	s.send(17, "the next"+noTimeout+"\x00\x04echo\x00\x00hello")
	if reply := s.receive(18); reply != "the next"+"\x00hello" {
		t.Errorf("small request: got reply %q, want the echo", reply)
	}

	s.send(20, "\x00\x00\x00\x01"+request[60_000:])
	large := s.receive(19)
	var reply string
	for len(reply) < int(binary.BigEndian.Uint32([]byte(large[5:]))) {
		reply += s.receive(20)[4:]
	}
	if want := "8 bytes." + "\x00" + request[24:]; reply != want || large[4] != 18 {
		t.Errorf("large request: got reply %.100q of type %d, want the echo of type 18", reply, large[4])
	}

	s.send(10, "\x00\x07")
	waitUntil(t, m, "the client to leave", func() bool { return peerCount(m) == 1 })
	if !m.Snapshot().Ended["h:65535"].OnPurpose {
		t.Error("Departed = false, want true")
	}
}

// Recorded traffic shows no secret, node name or message, unless the mesh is insecure.
func TestEavesdropperLearnsNothing(t *testing.T) {
	const name, subject, data = "the-node-name", "the-subject", "the-message"
	for _, insecure := range []bool{false, true} {
		t.Run(fmt.Sprint("insecure ", insecure), func(t *testing.T) {
			received := make(chan struct{})
			named := func(c *Config) {
				c.NodeName, c.Insecure = name, insecure
				if insecure {
					c.Secrets = nil
				}
			}

			a, b := listen(t, named), listen(t, named)
			must(t, b.Handle(subject, func(context.Context, Message) { close(received) }))
			var recorded lockedBytes
			r := startRecorder(t, b.Addr().String(), nil, recorded.write)
			must(t, dialAt(t.Context(), a, r.addr()))
			must(t, a.Send(t.Context(), b.Self(), subject, []byte(data)))
			<-received
			traffic := recorded.bytes()
			for _, part := range []string{name, subject, data} {
				if shown := bytes.Contains(traffic, []byte(part)); shown != insecure {
					t.Errorf("%q is visible in the traffic: got %v, want %v", part, shown, insecure)
				}
			}
			if bytes.Contains(traffic, []byte(testSecret)) {
				t.Error("the secret is visible in the traffic")
			}
		})
	}
}

// An impostor that is dialled can test guesses of the secret against the proof, and learns nothing
// else.
func TestImpostorLearnsOnlyTheProof(t *testing.T) {
	m := listen(t, func(c *Config) { c.NodeName = "the-node-name" })
	conn, dialled := newAttacker(t).accept(m)
	proof := readProof(t, conn)
	for guess, right := range map[string]bool{testSecret: true, nextSecret: false} {
		if hit := bytes.Equal(proofFor(conn, guess, "D", nil), proof[1:]); hit != right {
			t.Errorf("guess %q matches the proof: got %v, want %v", guess, hit, right)
		}
	}

	must(t, writeFrame(conn, wire.TypeAnswer, make([]byte, wire.ProofSize), m.self.Load().Encode()))
	if err := <-dialled; !errors.Is(err, contract.ErrWrongSecret) {
		t.Errorf("the dialler: got %v, want contract.ErrWrongSecret", err)
	}
	if more, _ := io.ReadAll(conn); len(more) > 0 {
		t.Errorf("the dialler sent %q after its proof, want nothing", more)
	}
}
