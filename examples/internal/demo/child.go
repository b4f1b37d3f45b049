package demo

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"sync"
	"time"
)

// stopTimeout is how long a node's process may take to stop. It exceeds the time for which a stopping mesh waits for a
// frozen peer.
const stopTimeout = 8 * time.Second

// A child is another process of this program.
type child struct {
	process *os.Process
	stdin   io.Closer
	reports *json.Decoder // reads the standard output, and fails once the process has exited
	wait    func() error  // waits for the exit, and discards the unread reports
}

// startChild runs this program again, with additional environment variables.
func startChild(env []string, stderr io.Writer) (*child, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), stderr

	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	wait := sync.OnceValue(cmd.Wait)
	return &child{process: cmd.Process, stdin: stdin, reports: json.NewDecoder(stdout), wait: wait}, nil
}

// stop asks the child to leave, and waits for it. It kills a child that is still running after stopTimeout.
func (c *child) stop() error {
	_ = c.stdin.Close() // fails if the child has exited already

	timer := time.AfterFunc(stopTimeout, c.kill)
	defer timer.Stop()
	return c.wait()
}

// kill ends the child as kill -9 does, and waits for it.
func (c *child) kill() {
	_ = c.process.Kill() // fails if the child has exited already
	_ = c.wait()         // only says that it was killed
}

// freeAddrs returns n unused loopback addresses for children to listen on.
//
// The ports are below the range that systems assign to outgoing connections. Otherwise
// such a connection could take the port of a child that is being restarted.
func freeAddrs(n int) ([]string, error) {
	const lowest, highest = 10000, 32000

	var addrs []string
	var lastErr error
	for port := lowest + rand.IntN((highest-lowest)/2); len(addrs) < n; port++ {
		if port > highest {
			return nil, fmt.Errorf("127.0.0.1 has fewer than %d free ports: %w", n, lastErr)
		}

		addr := fmt.Sprintf("127.0.0.1:%d", port)
		listener, err := net.Listen("tcp", addr)
		if err != nil {
			lastErr = err
			continue
		}
		listener.Close()
		addrs = append(addrs, addr)
	}
	return addrs, nil
}
