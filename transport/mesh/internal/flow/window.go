package flow

import "time"

// This file sizes the window for the parts of large messages as BBR sizes its congestion window: at twice the
// bandwidth-delay product. Unlike BBR, it has no pacing and no probing phases.

const (
	// bytesPerMillisecond is about a gigabit per second. That is what a path is expected to carry as
	// long as nothing else is known.
	bytesPerMillisecond = 128 << 10
	// slack is how long the parts of large messages may queue on a path, beyond its round-trip time. It keeps the
	// receiver busy while the sender waits for a processor. More would speed up large messages and delay small ones.
	slack = 500 * time.Microsecond

	minPart, maxPart     = 64 << 10, 128 << 10
	minWindow, maxWindow = 4 * minPart, 64 << 20
)

// A window limits the unacknowledged bytes of large messages on a link. Without it, small messages would wait behind
// megabytes in the buffers of both kernels.
//
// Each ack measures the speed of the path: the bytes that were in flight with its part, divided by the
// time that the part took. The window is what the path carries in two round trips and the slack. It doubles with each
// round trip until parts begin to queue, and shrinks when they queue for longer. A small message can't overtake within
// a part, so a part is what the path carries in the slack.
type window struct {
	size     int // how many bytes may be unacknowledged; zero until the first part
	partSize int
	inFlight int
	unacked  []sentPart    // the parts in flight, oldest first
	linkRTT  time.Duration // the round-trip time that the link has measured with its pings
	// roundTrip is the shortest round trip of a ping or a part since the pings' measurement last changed.
	roundTrip time.Duration
}

type sentPart struct {
	at       time.Time
	size     int
	inFlight int // the unacknowledged bytes just after this part was sent
}

func (w *window) full() bool { return w.inFlight > 0 && w.inFlight >= w.size }

// send chooses the size of a large message's next part, and counts it as unacknowledged. rest is what remains of the
// message, and rtt the link's own measurement of the round trip.
func (w *window) send(rest int, now time.Time, rtt time.Duration) (size int) {
	if w.size == 0 {
		w.size, w.partSize = min(minWindow+inFlightAt(rtt), maxWindow), minPart
	}

	// While parts are in flight, they may have lengthened rtt, and a large window would feed itself.
	if w.inFlight == 0 && rtt != w.linkRTT {
		w.linkRTT, w.roundTrip = rtt, rtt
	}

	parts := (rest + w.partSize - 1) / w.partSize
	size = (rest + parts - 1) / parts // equal parts, so that the last one isn't tiny
	w.inFlight += size
	w.unacked = append(w.unacked, sentPart{now, size, w.inFlight})
	return size
}

// ack records that the oldest unacknowledged part has arrived, and adapts the window to the measured speed.
func (w *window) ack(now time.Time) {
	if len(w.unacked) == 0 {
		return
	}
	p := w.unacked[0]
	w.unacked, w.inFlight = w.unacked[1:], w.inFlight-p.size

	took := max(now.Sub(p.at), time.Microsecond)
	w.roundTrip = min(w.roundTrip, took)
	carriedIn := func(d time.Duration) int { return int(min(float64(p.inFlight)*float64(d)/float64(took), maxWindow)) }
	w.partSize = min(max(carriedIn(slack), minPart), maxPart)

	// A prompt ack never shrinks the window, because the sender may just have had little to send.
	if allowed := 2*w.roundTrip + slack; took > allowed {
		w.size = max(carriedIn(allowed), minWindow)
	} else {
		w.size = max(w.size, min(carriedIn(allowed), 2*p.inFlight))
	}
}

// inFlightAt returns the bytes that a path with the given round trip is expected to hold.
func inFlightAt(rtt time.Duration) int {
	return int(min(rtt, time.Second).Milliseconds()) * bytesPerMillisecond
}
