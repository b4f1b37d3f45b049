package child

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
)

// FreeAddrs returns n unused loopback addresses for children to listen on.
//
// The ports are below the range that systems assign to outgoing connections. Otherwise
// such a connection could take the port of a child that is being restarted.
func FreeAddrs(n int) ([]string, error) {
	const lowest, highest = 10000, 32000

	var addrs []string
	var lastErr error
	for port := lowest + rand.IntN((highest-lowest)/2); len(addrs) < n; port++ {
		if port > highest {
			return nil, fmt.Errorf("127.0.0.1 has fewer than %d free ports: %w", n, lastErr)
		}

		addr := fmt.Sprintf("127.0.0.1:%d", port)
		listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", addr)
		if err != nil {
			lastErr = err
			continue
		}
		listener.Close()
		addrs = append(addrs, addr)
	}
	return addrs, nil
}
