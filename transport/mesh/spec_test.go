package mesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/flow"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/topics"
	"github.com/libcluster-go/cluster/transport/mesh/internal/view"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// constants returns a file's constants with the given name prefix and type. An empty kind matches
// any type. Values other than integer literals are returned as zero.
func constants(t *testing.T, file, prefix, kind string) map[string]int {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	must(t, err)
	found := map[string]int{}
	ast.Inspect(parsed, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok || len(spec.Values) != 1 {
			return true
		}
		name, ok := strings.CutPrefix(spec.Names[0].Name, prefix)
		if id, typed := spec.Type.(*ast.Ident); !ok || kind != "" && (!typed || id.Name != kind) {
			return true
		}
		value := 0
		if lit, ok := spec.Values[0].(*ast.BasicLit); ok {
			value, _ = strconv.Atoi(lit.Value)
		}
		found[name] = value
		return true
	})
	if len(found) == 0 {
		t.Fatalf("%s has no constants %s…", file, prefix)
	}
	return found
}

// table returns the rows of the first table below a heading of SPEC.md, without the header.
func table(t *testing.T, heading string) (rows [][]string) {
	t.Helper()
	_, rest, ok := strings.Cut(readSpec(t), "\n"+heading+"\n")
	if !ok {
		t.Fatalf("SPEC.md has no heading %q", heading)
	}

	for line := range strings.Lines(rest) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "|") {
			if len(rows) > 0 || strings.HasPrefix(line, "#") {
				break
			}
			continue
		}

		var cells []string
		for cell := range strings.SplitSeq(strings.Trim(line, "|"), "|") {
			cells = append(cells, strings.Trim(strings.TrimSpace(cell), "`"))
		}
		rows = append(rows, cells)
	}
	if len(rows) < 3 {
		t.Fatalf("there is no table below %q", heading)
	}
	return rows[2:]
}

func readSpec(t *testing.T) string {
	t.Helper()
	b, err := os.ReadFile("SPEC.md")
	must(t, err)
	return string(b)
}

// numbered reads a table whose rows begin with a number and a name.
func numbered(t *testing.T, heading string) map[string]int {
	t.Helper()
	names := map[string]int{}
	for _, row := range table(t, heading) {
		n, err := strconv.Atoi(row[0])
		if _, twice := names[row[1]]; err != nil || twice {
			t.Fatalf("%s: invalid or duplicate row %q", heading, row)
		}
		names[row[1]] = n
	}
	return names
}

func TestSpecFrames(t *testing.T) {
	code := map[string]int{}
	for name, n := range constants(t, "internal/wire/frame.go", "Type", "Type") {
		code[strings.ToLower(name)] = n
		if !wire.Type(n).Known() {
			t.Errorf("Type.Known lacks %s", name)
		}
	}
	if spec := numbered(t, "## Frame types"); !reflect.DeepEqual(spec, code) {
		t.Errorf("SPEC.md has %v, the code has %v", spec, code)
	}
}

func TestSpecCodes(t *testing.T) {
	code := map[string]int{}
	for _, n := range constants(t, "errors.go", "", "RefusalCode") {
		code[RefusalCode(n).String()] = n
	}
	if spec := numbered(t, "## Codes"); !reflect.DeepEqual(spec, code) {
		t.Errorf("SPEC.md has %v, the code has %v", spec, code)
	}
}

func TestSpecStatuses(t *testing.T) {
	code := map[string]int{}
	for name, n := range constants(t, "internal/wire/message.go", "Status", "Status") {
		code[strings.ReplaceAll(strings.ToLower(name), "_", "")] = n
	}
	spec := map[string]int{}
	for name, n := range numbered(t, "## Messages and requests") {
		spec[strings.ReplaceAll(name, "_", "")] = n
	}
	if !reflect.DeepEqual(spec, code) {
		t.Errorf("SPEC.md has %v, the code has %v", spec, code)
	}
}

func TestSpecLimits(t *testing.T) {
	c := listen(t, nil).cfg
	code := map[string]int64{
		"cluster": wire.MaxCluster, "name": longestName(), "addresses": wire.MaxAddrs, "metadata": wire.MaxMeta, "secrets": wire.MaxSecrets,
		"MaxPeers": int64(c.MaxPeers), "MaxMessage": int64(c.MaxMessage),
		"largest MaxMessage": wire.MaxData, "window": defaultWindow,
		"largest window": defaultMaxWindow, "announced": flow.MaxAnnounced,
		"MaxRequests": int64(c.MaxRequests), "whole": wire.MaxWhole, "open": flow.MaxOpen, "error": wire.MaxText,
		"record": wire.MaxRecord, "roles": wire.MaxRoles, "offers": wire.MaxOffers,
		"hello": wire.MaxHello, "reason": wire.MaxText, "peers": wire.MaxFrame, "subject": wire.MaxSubject,
		"headers": wire.MaxHeader, "depth": wire.MaxDepth,
	}
	compareValues(t, "## Limits", code)
}

// longestName returns the maximum length of the name before the @.
func longestName() (n int64) {
	for n = 1; ; n++ {
		if _, err := transport.ParseNode(strings.Repeat("n", int(n)+1) + "@h:1"); err != nil {
			return n
		}
	}
}

func TestSpecTimes(t *testing.T) {
	c := listen(t, nil).cfg
	code := map[string]int64{}
	for name, d := range map[string]time.Duration{
		"HandshakeTimeout": c.HandshakeTimeout, "Heartbeat": c.Heartbeat, "DownAfter": c.DownAfter,
		"conflict": link.ProbeTime, "slot": slotTime, "prove": auth.ProveWithin, "ask": auth.ChallengeInterval, "close": link.CloseTime, "drain": drainTime,
		"jam": flow.JamTime, "unlinked": topics.UnlinkedTime,
		"redial": view.RedialTime, "quiet": view.QuietTime, "digest": view.MaxDelay, "list": view.ListTime,
	} {
		code[name] = int64(d)
	}
	compareValues(t, "## Times", code)
}

// compareValues compares a table whose rows begin with a name and a value.
func compareValues(t *testing.T, heading string, code map[string]int64) {
	t.Helper()
	spec := map[string]int64{}
	for _, row := range table(t, heading) {
		v, err := parseValue(row[1])
		if _, twice := spec[row[0]]; err != nil || twice {
			t.Fatalf("%s: invalid or duplicate row %q: %v", heading, row, err)
		}
		spec[row[0]] = v
	}

	for name, want := range code {
		if got, ok := spec[name]; !ok || got != want {
			t.Errorf("%s: SPEC.md has %d (found: %v) for %s, the code has %d", heading, got, ok, name, want)
		}
		delete(spec, name)
	}

	for name := range spec {
		t.Errorf("%s: SPEC.md has %s, which this test doesn't check", heading, name)
	}
}

// parseValue parses values such as "512", "32 KiB" or "5 s".
func parseValue(s string) (int64, error) {
	number, unit, _ := strings.Cut(s, " ")
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return 0, err
	}
	units := map[string]int64{
		"": 1, "bytes": 1, "KiB": 1 << 10, "MiB": 1 << 20,
		"ms": int64(time.Millisecond), "s": int64(time.Second), "min": int64(time.Minute), "h": int64(time.Hour),
	}
	if units[unit] == 0 {
		return 0, fmt.Errorf("%q has an unknown unit", s)
	}
	return n * units[unit], nil
}

// The protocol's strings and numbers are the same in SPEC.md and in the code.
func TestSpecStrings(t *testing.T) {
	spec := readSpec(t)
	for _, s := range []string{
		auth.ALPN, "EXPORTER-cluster-mesh-v1", "cluster mesh proof v1",
		fmt.Sprintf("TCP port %d", Port), fmt.Sprintf("versions %d to %d", wire.Version, wire.Version),
		fmt.Sprintf("0x%02x", byte(auth.Link)),
	} {
		if !strings.Contains(spec, s) {
			t.Errorf("SPEC.md doesn't have %q", s)
		}
	}
}

// Every test that SPEC.md or SECURITY.md names exists.
func TestNamedTestsExist(t *testing.T) {
	files, err := filepath.Glob("*_test.go")
	inside, err2 := filepath.Glob("internal/*/*_test.go")
	rules, err3 := filepath.Glob("../../internal/test/*/*_test.go")
	must(t, errors.Join(err, err2, err3))
	var code strings.Builder
	for _, f := range slices.Concat(files, inside, rules) {
		b, err := os.ReadFile(f)
		must(t, err)
		code.Write(b)
	}

	for _, doc := range []string{"SPEC.md", filepath.Join("..", "..", ".github", "SECURITY.md")} {
		b, err := os.ReadFile(doc)
		must(t, err)
		names := regexp.MustCompile(`\b(?:Test|Fuzz)[A-Z]\w+`).FindAllString(string(b), -1)
		if len(names) == 0 {
			t.Errorf("%s names no test", doc)
		}

		for _, name := range names {
			if !strings.Contains(code.String(), "\nfunc "+name+"(") {
				t.Errorf("%s names %s, which doesn't exist", doc, name)
			}
		}
	}
}

// A specClient is an independent implementation of a dialler, based only on SPEC.md and the
// standard library.
type specClient struct {
	t    *testing.T
	conn *tls.Conn
}

func dialSpecClient(t *testing.T, m *Mesh) *specClient {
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
	s.send(24, strings.Repeat("\x00", 16)+"\x00\x00\x00\x01"+"newer") // a different digest, one link, and an unknown field
	if digest := s.receive(24); digest[16:] != "\x00\x00\x00\x02" {
		t.Errorf("got digest %q, want a link count of 2", digest)
	}
	if peers := s.receive(11); !strings.Contains(peers, "\x00\x10stranger@h:65535") {
		t.Errorf("got peers %q, want a list that includes the client", peers)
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
		t.Errorf("got grant %q, want room for number 1", grant)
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
				c.Name, c.Insecure = name, insecure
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
	m := listen(t, func(c *Config) { c.Name = "the-node-name" })
	conn, dialled := newAttacker(t).accept(m)
	proof := readProof(t, conn)
	for guess, right := range map[string]bool{testSecret: true, nextSecret: false} {
		if hit := bytes.Equal(proofFor(conn, guess, "D", nil), proof[1:]); hit != right {
			t.Errorf("guess %q matches the proof: got %v, want %v", guess, hit, right)
		}
	}

	must(t, writeFrame(conn, wire.TypeAnswer, make([]byte, wire.ProofSize), m.self.Load().Encode()))
	if err := <-dialled; !errors.Is(err, ErrProof) {
		t.Errorf("the dialler: got %v, want ErrProof", err)
	}
	if more, _ := io.ReadAll(conn); len(more) > 0 {
		t.Errorf("the dialler sent %q after its proof, want nothing", more)
	}
}
