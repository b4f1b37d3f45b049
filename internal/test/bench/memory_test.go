//go:build linux

package bench

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const lowercase = "abcdefghijklmnopqrstuvwxyz"

type cartLine struct {
	ProductID  int64 `json:"product_id"`
	Quantity   int   `json:"quantity"`
	PriceCents int64 `json:"price_cents"`
	GiftWrap   bool  `json:"gift_wrap"`
}

func newCartLine() cartLine {
	return cartLine{ProductID: rand.Int64N(1e7), Quantity: 1 + rand.N(3), PriceCents: rand.Int64N(1e4)}
}

type seat struct {
	Row, Number int
	HeldBy      string
	IsSold      bool
}

// newHall returns 2,000 seats, which have 120 kB of JSON.
func newHall() map[string]seat {
	hall := map[string]seat{}
	for i := range 2000 {
		s := seat{Row: i / 50, Number: i % 50}
		if rand.N(3) == 0 {
			s.HeldBy, s.IsSold = fmt.Sprint("user-", rand.N(1_000_000)), true
		}
		hall[fmt.Sprint(s.Row, "-", s.Number)] = s
	}
	return hall
}

func listOf[E any](n int, element func() E) func() []E {
	return func() []E {
		all := make([]E, n)
		for i := range all {
			all[i] = element()
		}
		return all
	}
}

func textOf(n int, alphabet string) func() string {
	letters := listOf(n, func() byte { return alphabet[rand.N(len(alphabet))] })
	return func() string { return string(letters()) }
}

// TestBackupMemory compares the live heap of three nodes with backups and without. It's a test because only tests can
// have virtual time.
func TestBackupMemory(t *testing.T) {
	type cell struct {
		Owner    int8 `json:"owner"`
		Revealed bool `json:"revealed"`
	}
	type message struct {
		From, Text string
		SentAt     time.Time
	}
	type player struct {
		Name        string
		X, Y        float64
		Health      int
		IsConnected bool
	}
	type session struct {
		User, Token string
		Roles       []string
		Expires     time.Time
		Settings    map[string]bool
	}
	name, randomByte := textOf(8, lowercase), func() byte { return byte(rand.Int()) }

	compareMemory(t, "a cart with 4 lines", 9000, listOf(4, newCartLine))
	compareMemory(t, "a cart with 6 lines", 9000, listOf(6, newCartLine))
	compareMemory(t, "a cart with 20 lines", 1500, listOf(20, newCartLine))
	compareMemory(t, "a board of 225 cells", 1500, listOf(225, func() cell { return cell{Owner: rand.N[int8](3)} }))
	compareMemory(t, "500 flags", 1500, listOf(500, func() bool { return rand.N(10) == 0 }))
	compareMemory(t, "a map of 2,000 seats", 30, newHall)
	compareMemory(t, "a chat with 30 messages", 600, listOf(30, func() message {
		return message{name(), textOf(rand.N(100), lowercase+"    ")(), time.Now().Add(rand.N(time.Hour))}
	}))
	compareMemory(t, "16 players with floats", 1500, listOf(16, func() player {
		return player{name(), 100 * rand.Float64(), 100 * rand.Float64(), rand.N(100), true}
	}))
	compareMemory(t, "a session", 9000, func() session {
		return session{
			name(), textOf(128, "0123456789abcdef")(),
			[]string{name(), name()},
			time.Now(),
			map[string]bool{"dark_mode": true, "newsletter": false},
		}
	})
	compareMemory(t, "1 kB of random text", 1500, textOf(1000, lowercase))
	compareMemory(t, "2 kB of HTML", 1500, func() string {
		return strings.Join(listOf(50, func() string { return `<li><a href="/` + name() + `">` + name() + "</a></li>" })(), "")
	})
	compareMemory(t, "4 kB of random bytes", 1500, listOf(4096, randomByte))
	compareMemory(t, "24 kB of random bytes", 300, listOf(24<<10, randomByte))

	// Dense random numbers don't shrink below their struct, and this one is smaller than the bookkeeping of its backup.
	t.Run("a board of 64 random cells", func(t *testing.T) {
		board := listOf(64, func() cell { return cell{rand.N[int8](3), rand.N(2) == 0} })
		checkRatio(t, 3.2, heapPerValue(t, 9000, board, true, atRest), heapPerValue(t, 9000, board, false, atRest))
	})
	t.Run("carts with 200 lines, at the peak after a crash", func(t *testing.T) {
		cart := listOf(200, newCartLine)
		checkRatio(t, 3, heapPerValue(t, 4500, cart, true, atRest), heapPerValue(t, 4500, cart, false, peakAfterCrash))
	})
}

func compareMemory[V any](t *testing.T, name string, count int, value func() V) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		checkRatio(t, 2.6, heapPerValue(t, count, value, true, atRest), heapPerValue(t, count, value, false, atRest))
	})
}

func checkRatio(t *testing.T, limit, without, with float64) {
	t.Helper()
	t.Logf("%.0f B without backups, %.0f B with: %.2f times", without, with, with/without)
	if with/without > limit {
		t.Errorf("want at most %g times", limit)
	}
}

// heapPerValue stores values on their owners, lets them rest, and returns by how much measure exceeds the empty heap.
func heapPerValue[V any](
	t *testing.T, count int, value func() V, noBackup bool, measure func(*clustertest.Cluster) float64,
) (size float64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var maps [3]*keyed.Map[V]
		c := clustertest.Start(t, len(maps), clustertest.Options{
			Mesh: mesh.Config{Logger: slog.New(slog.DiscardHandler)},
			Setup: func(_ context.Context, n *clustertest.Node) {
				maps[n.Index] = testutil.MustGet(keyed.New(n.Supervisor, "values", keyed.Options[V]{NoBackup: noBackup}))
			},
		})
		empty := settledBytes()
		for i := range count {
			for j, m := range maps {
				if key := "key" + strconv.Itoa(i); testutil.MustGet(c.Node(j).Owner(key)).Self {
					testutil.Must(t, m.Do(t.Context(), key, func(v *V) error { *v = value(); return nil }))
				}
			}
		}
		time.Sleep(10 * time.Second)
		size = (measure(c) - empty) / float64(count)

		held := 0
		for _, n := range c.Running() {
			held += n.Status().Maps[0].Held
		}
		if held != count {
			t.Errorf("the nodes have %d of %d values", held, count)
		}
	})
	return size
}

func atRest(*clustertest.Cluster) float64 { return settledBytes() }

func peakAfterCrash(c *clustertest.Cluster) (peak float64) {
	c.Delay(5 * time.Millisecond)
	c.Crash(2)
	for range 32 {
		time.Sleep(250 * time.Millisecond)
		synctest.Wait()
		peak = max(peak, settledBytes())
	}
	return peak
}
