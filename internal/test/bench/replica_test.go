//go:build linux

package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/redis/go-redis/v9"
)

// This file gives Redis the durability of a map with backups: a caller gets its result only once a second process has
// the change in memory.

// replicaTimeout limits a WAIT.
const replicaTimeout = 5 * time.Second

// startRedisWith starts a server at addr, and a replica at replicaAddr if backups is set. The two are connected with TLS.
func startRedisWith(b *testing.B, addr, replicaAddr string, backups bool) (pids []int) {
	b.Helper()
	pemFile := writeCertificate(b)
	if !backups {
		return []int{startRedis(b, addr, pemFile)}
	}

	pids = append(pids, startRedis(b, addr, pemFile, "--repl-diskless-sync-delay", "0"))
	host, port, _ := net.SplitHostPort(addr)
	pids = append(pids, startRedis(b, replicaAddr, pemFile,
		"--replicaof", host, port, "--tls-replication", "yes", "--tls-ca-cert-file", pemFile))

	client := redis.NewClient(&redis.Options{Addr: addr, TLSConfig: clientTLS()})
	defer client.Close()
	testutil.Eventually(b, timeout, func() error { return incrementAndWait(b.Context(), client, []*increment{{key: "probe"}}) })
	return pids
}

// An increment is a call that waits for its batch.
type increment struct {
	key    string
	result *redis.IntCmd
	done   chan error
}

// replicatedIncrement returns a function whose concurrent calls share a pipeline and one WAIT. As in a map, one batch is
// in flight, and callers that are runnable may join the next. AutoPipeline can't do that, because it sends WAIT on
// another connection, where it covers none of the writes.
func replicatedIncrement(ctx context.Context, addr string) func(context.Context, string) (int64, error) {
	client := redis.NewClient(&redis.Options{Addr: addr, TLSConfig: clientTLS(), ReadTimeout: 2 * replicaTimeout})
	queue := make(chan *increment, 1024)
	go func() {
		defer client.Close()
		for batch := []*increment(nil); ; {
			wasBusy := len(batch) > 1
			select {
			case first := <-queue:
				batch = append(batch[:0], first)
			case <-ctx.Done():
				return
			}
			if wasBusy {
				runtime.Gosched()
			}
			for len(queue) > 0 {
				batch = append(batch, <-queue)
			}

			err := incrementAndWait(ctx, client, batch)
			for _, call := range batch {
				call.done <- err
			}
		}
	}()

	return func(ctx context.Context, key string) (int64, error) {
		call := &increment{key: key, done: make(chan error, 1)}
		queue <- call
		select {
		case err := <-call.done:
			return call.result.Val(), err
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// incrementAndWait sends a batch in one pipeline, and fails unless the replica has confirmed it.
func incrementAndWait(ctx context.Context, client *redis.Client, batch []*increment) error {
	pipeline := client.Pipeline()
	for _, call := range batch {
		call.result = pipeline.Incr(ctx, call.key)
	}
	wait := redis.NewIntCmd(ctx, "wait", 1, replicaTimeout.Milliseconds())
	err := pipeline.Process(ctx, wait)
	if _, execErr := pipeline.Exec(ctx); err != nil || execErr != nil {
		return errors.Join(err, execErr)
	}
	if wait.Val() != 1 {
		return fmt.Errorf("%d replicas have confirmed a batch; want 1", wait.Val())
	}
	return nil
}
