package wire

import "encoding/binary"

const (
	// Overhead is the flow-control credit, in bytes, that a message costs besides its data.
	Overhead = 64
	// RequestBytes is how many bytes of requests to one subject a peer may have unanswered.
	RequestBytes = 64 << 20
	// MaxCredit is the largest flow-control window, in bytes. Sums of a few of them fit an int of 32 bits.
	MaxCredit = 512 << 20
	// MaxRequests is the highest limit that a node may set on one peer's unfinished requests to one subject.
	MaxRequests = RequestBytes / Overhead
	// MaxDepth is how many levels of nested requests, made by responders, get their own flow control.
	MaxDepth = 3
)

// A Key names a handler. Each has its own flow-control credit. The zero Key stands for replies.
type Key struct {
	Subject string
	Request bool // true for the subject's requests, false for its one-way messages
	// Depth counts the responders that wait for a request: it is zero for a program's own request,
	// one for a request by the responder of that, and so on. All depths share a responder.
	Depth uint8
}

// IsMessage reports whether the key is that of one-way messages other than publications.
func (k Key) IsMessage() bool { return !k.Request && k.Subject != TopicSubject }

func (d *decoder) depth(request bool) uint8 {
	depth := d.uint8()
	d.check(depth == 0 || request && depth <= MaxDepth, "a bad depth")
	return depth
}

// Limits say how much a node accepts from each peer. They are part of its Hello.
type Limits struct {
	MaxMessage  int // the most bytes of data in a message, a request or a reply
	Window      int // how many bytes of messages to one subject a peer may send ahead of the handler
	MaxWindow   int // how many bytes a distant peer may send ahead of a handler, instead of Window
	MaxRequests int // how many requests to one subject may be unfinished
}

// Cost returns the flow-control credit that a message or a request of the given Message.Size needs.
func (l Limits) Cost(key Key, size int) int {
	if key.Request {
		return max(size, RequestBytes/l.MaxRequests)
	}
	return Overhead + size
}

// RequestWindow returns the flow-control window for the requests to one subject: RequestBytes, rounded down so that
// exactly MaxRequests small requests fit.
func (l Limits) RequestWindow() int { return RequestBytes - RequestBytes%l.MaxRequests }

func appendLimits(b []byte, l Limits) []byte {
	for _, n := range []int{l.MaxMessage, l.Window, l.MaxWindow, l.MaxRequests} {
		b = binary.BigEndian.AppendUint32(b, uint32(n))
	}
	return b
}

func (d *decoder) limits() Limits {
	upTo := func(most uint32) int { return int(min(max(d.uint32(), 1), most)) }
	return Limits{MaxMessage: upTo(MaxData), Window: upTo(MaxCredit), MaxWindow: upTo(MaxCredit), MaxRequests: upTo(MaxRequests)}
}

// A Credit is an amount of flow-control credit for one handler, in bytes. A receiver returns it so that the peer can
// send more.
type Credit struct {
	Key
	Amount int
}

// Encode returns the payload.
func (c Credit) Encode() []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 7+len(c.Subject)), uint32(c.Amount))
	return appendName(append(appendBool(b, c.Request), c.Depth), c.Subject)
}

// DecodeCredit decodes a payload. It ignores fields that a later version appends.
func DecodeCredit(payload []byte) (Credit, error) {
	d := decoder{rest: payload}
	c := Credit{Amount: int(min(d.uint32(), 2*MaxCredit)), Request: d.bool()}
	c.Depth = d.depth(c.Request)
	c.Subject = string(d.name())
	return c, d.err
}

// A Debt tells a peer that has reconnected how much flow-control credit its messages from earlier links still use.
type Debt []Credit

// Encode returns the payload. It leaves out the entries that might not fit.
func (l Debt) Encode() []byte {
	l = l[:min(len(l), MaxFrame/(9+MaxSubject))]
	b := binary.BigEndian.AppendUint16(nil, uint16(len(l)))
	for _, c := range l {
		b = appendString(b, string(c.Encode()))
	}
	return b
}

// DecodeDebt decodes a payload. It ignores fields that a later version appends.
func DecodeDebt(payload []byte) (l Debt, err error) {
	d := decoder{rest: payload}
	for n := d.uint16(); n > 0 && d.err == nil; n-- {
		c, err := DecodeCredit(d.bytes(int(d.uint16())))
		if err != nil {
			return nil, err
		}
		l = append(l, c)
	}
	return l, d.err
}
