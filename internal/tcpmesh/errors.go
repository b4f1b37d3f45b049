package tcpmesh

import (
	"errors"
	"fmt"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/auth"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Errors that only a person can act on.
var (
	// ErrWrongSecret means that the two nodes have no secret in common, or that one
	// of them isn't a node at all. It wraps [contract.ErrAuthentication].
	ErrWrongSecret = auth.ErrWrongSecret
	// ErrHandshakeTime means that a handshake took longer than Config.HandshakeTimeout.
	ErrHandshakeTime = errors.New("mesh: the handshake took too long")
	// errHungUp means that the other end closed the connection during the handshake. It may have
	// reached its limit of handshakes, or may not be a node.
	errHungUp = errors.New("mesh: the other end hung up during the handshake; it may be overloaded or another program, or only one of the two nodes is Insecure")
	// errHandlerBusy means that Close gave up waiting for a handler or a callback of Config.
	errHandlerBusy = errors.New("mesh: a handler has not returned")
)

func errorCode(err error) string {
	code, _ := errors.AsType[mesh.ErrorCode](err)
	return string(code)
}

// A RefusalCode says why a node refused a link or a stream.
type RefusalCode uint16

// The codes that a program can act on. SPEC.md has all, and newer nodes may send others.
const (
	CodeProtocol        RefusalCode = 1  // no protocol version in common
	CodeCluster         RefusalCode = 2  // the cluster names differ
	CodeAddressConflict RefusalCode = 4  // another live node has that address
	CodeUnwanted        RefusalCode = 5  // disconnected, banned or removed
	CodeTLS             RefusalCode = 10 // the certificate was refused
	CodeFull            RefusalCode = 11 // Config.MaxPeers is reached
	CodeNoService       RefusalCode = 13 // the service has no listener
	CodeOverloaded      RefusalCode = 16 // too many streams wait to be accepted
)

// The other codes only close links, last for a moment, or have an error in package transport.
const (
	codeNone          RefusalCode = 0  // no reason is given: the proof failed
	codeSelf          RefusalCode = 3  // the node dialled itself
	codeDuplicate     RefusalCode = 6  // already linked
	codeLeft          RefusalCode = 7  // the node is leaving
	codeMalformed     RefusalCode = 8  // the receiver has broken the protocol
	codeSilent        RefusalCode = 9  // nothing was received for Config.DownAfter
	codeSecret        RefusalCode = 12 // no valid proof after SetSecrets
	codeNoLink        RefusalCode = 14 // a stream without a link
	codeOtherInstance RefusalCode = 15 // a stream to an instance that is no longer at that address
)

func (c RefusalCode) String() string {
	names := [...]string{
		"none", "protocol", "cluster", "self", "address_conflict", "unwanted",
		"duplicate", "left", "malformed", "silent", "tls", "full", "secret",
		"no_service", "no_link", "other_instance", "overloaded",
	}
	if int(c) < len(names) {
		return names[c]
	}
	return fmt.Sprintf("code_%d", uint16(c))
}

// A RefusedError reports that one of two nodes refused a link or a stream. Except with [CodeTLS],
// both had already authenticated.
type RefusedError struct {
	// Code is the machine-readable reason.
	Code RefusalCode
	// Reason is the human-readable explanation.
	Reason string
	// ByPeer is true when the other node refused, false when this one did.
	ByPeer bool
}

func (e *RefusedError) Error() string {
	by := "this node"
	if e.ByPeer {
		by = "the peer"
	}
	return fmt.Sprintf("mesh: %s refused (%s): %s", by, e.Code, e.Reason)
}

// Is matches [contract.ErrUnwanted] for [CodeUnwanted], [transport.ErrSelf] if a node has
// dialled itself, [contract.ErrAuthentication] for [CodeTLS], and [mesh.ErrNoHandler] for [CodeNoService].
func (e *RefusedError) Is(target error) bool {
	return e.Code == CodeUnwanted && target == contract.ErrUnwanted ||
		e.Code == codeSelf && target == transport.ErrSelf ||
		e.Code == CodeNoService && target == mesh.ErrNoHandler ||
		e.Code == CodeTLS && target == contract.ErrAuthentication
}

func (e *RefusedError) wire() *wire.Refusal {
	return &wire.Refusal{Code: uint16(e.Code), Reason: e.Reason}
}

// refuse returns a refusal by this node.
func refuse(c RefusalCode, format string, args ...any) *RefusedError {
	return &RefusedError{Code: c, Reason: wire.Printable(fmt.Sprintf(format, args...))}
}

// codeOf returns codeNone unless err is a refusal.
func codeOf(err error) RefusalCode {
	if refusal, ok := errors.AsType[*RefusedError](err); ok {
		return refusal.Code
	}
	return codeNone
}

// nodeError returns nil if err is nil.
func nodeError(op string, n transport.Node, err error) error {
	if err == nil {
		return nil
	}
	return &mesh.NodeError{Op: op, Node: n, Err: err}
}

func checkSubject(subject string) error {
	if subject == "" || len(subject) > wire.MaxSubject {
		return fmt.Errorf("%w: %q has %d bytes; want 1 to %d", mesh.ErrSubject, subject, len(subject), wire.MaxSubject)
	}
	if subject == wire.TopicSubject {
		return fmt.Errorf("%w: %q is reserved for topics", mesh.ErrSubject, subject)
	}
	return nil
}
