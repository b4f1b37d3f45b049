package rancher

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

// none stands for a container's state or health that is null in Rancher's metadata.
const none = "none"

// answer lists the running, healthy containers as Nodes, and the others as Unready.
func (s Strategy) answer(containers []container) strategy.Answer {
	states, health := []string{"running", "starting", none}, s.Health
	if health == nil {
		health = []string{"healthy", "updating-healthy", none}
	}
	port := strconv.Itoa(settings.Port(s.Port))

	answer := strategy.Answer{Complete: true}
	for _, c := range containers {
		if c.PrimaryIP == "" {
			continue
		}
		addr := net.JoinHostPort(c.PrimaryIP, port)
		if s.Basename != "" {
			addr = s.Basename + "@" + addr
		}

		n, err := transport.ParseNode(addr)
		switch {
		case err != nil:
			answer.Skipped = append(answer.Skipped, fmt.Errorf("rancher: container %s: %w", c.Name, err))
		case includes(states, c.State) && includes(health, c.HealthState):
			answer.Nodes = append(answer.Nodes, n)
		default:
			answer.Unready = append(answer.Unready, n)
		}
	}
	return answer
}

func includes(states []string, state string) bool {
	return slices.ContainsFunc(states, func(s string) bool { return strings.EqualFold(s, cmp.Or(state, none)) })
}
