//go:build linux

package rollouts_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestNewFieldSurvivesACrashAndARollback(t *testing.T) {
	testutil.SkipUnlessFull(t) // it restarts 12 nodes
	t.Parallel()
	const carts = 100
	binary := buildProgram(t, repository, "carts")
	c := startCaches(t, binary)
	start := func(i int, notes string) {
		cmd := c.net.Hosts[i].Command(context.Background(), binary, c.net.Addresses()...)
		cmd.Env = append(cmd.Environ(), "NOTES="+notes)
		c.startCommand(i, cmd, "/readyz")
	}
	replace := func(i int, notes string) {
		c.serving[i].Store(false)
		c.nodes[i].Stop(syscall.SIGTERM)
		start(i, notes)
	}

	var acknowledged [carts]atomic.Int64
	change := func(i, key int, query string) (reply string, err error) {
		if reply, err = c.get(i, fmt.Sprint("/carts/", key, query)); err == nil {
			acknowledged[key].Add(1)
		}
		return reply, err
	}
	changeAll := func(i int, query string) (replies [carts]string) {
		for key := range replies {
			testutil.Eventually(t, patience, func() (err error) {
				replies[key], err = change(i, key, query)
				return err
			})
		}
		return replies
	}

	var load sync.WaitGroup
	defer load.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range clients {
		load.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				if i := rand.IntN(size); c.serving[i].Load() {
					_, _ = change(i, rand.IntN(carts), "") // some fail after the crash
				}
			}
		})
	}

	for i := range size {
		if replace(i, "yes"); i == 0 {
			changeAll(0, "?note=gift") // the old release then changes these carts for the rest of the deploy
		}
	}
	c.serving[2].Store(false)
	c.nodes[2].Kill()
	changeAll(0, "")
	start(2, "yes")
	for i := range size {
		replace(i, "")
	}
	changeAll(1, "")
	cancel()
	load.Wait()

	replace(0, "yes") // only the new release can show the notes
	total := int64(0)
	for key, reply := range changeAll(0, "") {
		var got struct {
			Items []struct {
				Count int64
				Note  string
			}
			Note string
		}
		testutil.Must(t, json.Unmarshal([]byte(reply), &got))
		want := acknowledged[key].Load()
		if total += want; got.Note != "gift" || got.Items[0].Note != "gift" || got.Items[0].Count < want {
			t.Errorf("cart %d is %s; want both notes, and at least %d changes", key, reply, want)
		}
	}
	t.Log(total, "changes")
}
