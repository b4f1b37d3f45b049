package mux

import (
	"bytes"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

const near, distant = 10*time.Millisecond - 1, 10 * time.Millisecond

// stall starts downloads whose readers stop after the given bytes. It returns the bytes that wait for those readers.
func (p *pair) stall(downloads int, after int64) (held int, clients []*Substream) {
	var unread atomic.Int64
	for range downloads {
		client, server := p.open()
		go func() {
			defer server.Close()
			for block, n := make([]byte, 32<<10), 1; n > 0; unread.Add(int64(n)) {
				n, _ = server.Write(block)
			}
		}()
		unread.Add(-testutil.MustGet(io.CopyN(io.Discard, client, after)))
		clients = append(clients, client)
		time.Sleep(time.Second)
	}
	return int(unread.Load()), clients
}

func TestEndsNeedNotAgreeOnTheDistance(t *testing.T) {
	first := map[time.Duration]int{near: 256 << 10, distant: 1 << 20}
	data := make([]byte, 24<<20) // the windows reach their largest size
	rand.NewChaCha8([32]byte{}).Read(data)

	for _, measured := range [][2]time.Duration{{near, distant}, {distant, near}} {
		withPair(t, func(p *pair) {
			p = newMeasuredPair(p.T, p.mux, measured[0], measured[1])
			client, server := p.open()
			ends := [2]*Substream{client, server}

			var running sync.WaitGroup
			for i, reader := range ends {
				running.Go(func() {
					writer := ends[1-i]
					writer.SetWriteDeadline(time.Now().Add(time.Second))
					n, _ := writer.Write(data)
					if want := first[measured[i]]; n < want-1 || n > want { // the acknowledgment takes one byte
						p.Errorf("an end that has measured %s accepts %d bytes; want %d", measured[i], n, want)
					}

					writer.SetWriteDeadline(time.Time{})
					go writer.Write(data[n:])
					reader.SetReadDeadline(time.Now().Add(time.Minute))
					got := make([]byte, len(data))
					if _, err := io.ReadFull(reader, got); err != nil || !bytes.Equal(got, data) {
						p.Errorf("an end that has measured %s got other data, and %v", measured[i], err)
					}
				})
			}
			running.Wait()
		})
	}
}

// The limits are half of the budgets, because yamux fills no more; see readStep.
func TestStalledReadersHoldLessWithinADataCenter(t *testing.T) {
	const downloads = 40
	for name, tt := range map[string]struct {
		roundTrip     time.Duration
		read          int64 // enough to use up the budget
		first, growth int
	}{
		"near":    {roundTrip: near, read: 2 << 20, first: 256 << 10, growth: 32 << 20},
		"distant": {roundTrip: distant, read: 3584 << 10, first: 1 << 20, growth: 64 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(p *pair) {
				p = newMeasuredPair(p.T, p.mux, tt.roundTrip, tt.roundTrip)
				held, clients := p.stall(downloads, tt.read)
				if got := held - downloads*tt.first; got > tt.growth || got < tt.growth*3/4 {
					p.Errorf("the windows hold %d bytes more than at first; want almost %d", got, tt.growth)
				}

				for _, client := range clients {
					client.Close()
				}
				time.Sleep(time.Second)
				b := &p.mux.budget
				b.mu.Lock()
				defer b.mu.Unlock()
				if b.grown != 0 || b.grownNear != 0 {
					p.Errorf("%d bytes weren't returned, and %d for near sessions", b.grown, b.grownNear)
				}
			})
		})
	}
}

func TestReservesOfDistantSessionsLetNearWindowsGrow(t *testing.T) {
	withPair(t, func(p *pair) {
		far := newMeasuredPair(p.T, p.mux, distant, distant)
		for range 100 {
			client, _ := far.open()
			client.session.Reserve(maxGrowth)
		}
		if held, _ := p.stall(1, 2<<20); held < 1<<20 {
			p.Errorf("the window holds %d bytes; want at least 1 MiB", held)
		}
	})
}

// Each of the two halves of a window must cause a grant, whatever the sizes of frames and reads.
func TestDistantWindowThatCannotGrowIsUsedInFull(t *testing.T) {
	withPair(t, func(p *pair) {
		const windows, size = 20, distantFactor * minWindow
		p = newMeasuredPair(p.T, p.mux, distant, distant)
		p.mux.budget.grown = maxGrowth
		client, server := p.open()
		go func() {
			for frame := range slices.Chunk(make([]byte, windows*size), 25_000) {
				server.Write(frame)
			}
		}()

		began := time.Now()
		for left, buf := windows*size, make([]byte, 30_000); left > 0; {
			left -= testutil.MustGet(client.Read(buf))
		}
		if trips := time.Since(began) / roundTrip; trips > windows+1 {
			p.Errorf("%d windows took %d round trips", windows, trips)
		}
	})
}

// However large the windows are, a short answer waits only for the batch that is being sent, and shares the next.
func TestShortAnswerOvertakesDistantDownloads(t *testing.T) {
	for _, bytesPerSecond := range []int{100e6 / 8, 1e6 / 8} {
		withPair(t, func(p *pair) {
			p = newMeasuredPair(p.T, p.mux, distant, distant)
			client, server := p.open()
			p.download(8, turnBytes)
			p.network.Bandwidth(bytesPerSecond)
			batch := time.Second * maxBatch / time.Duration(bytesPerSecond)
			time.Sleep(40 * batch) // the windows grow

			for range 5 {
				began := time.Now()
				client.Write([]byte{1})
				testutil.MustGet(server.Read(make([]byte, 1)))
				server.Write([]byte{1})
				testutil.MustGet(client.Read(make([]byte, 1)))
				if took, limit := time.Since(began), roundTrip+2*batch; took > limit {
					p.Errorf("at %d bytes per second, an answer takes %s; want at most %s", bytesPerSecond, took, limit)
				}
			}
		})
	}
}
