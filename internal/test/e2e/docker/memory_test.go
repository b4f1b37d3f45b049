//go:build linux

package docker_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status"
)

const (
	keyedGuide = "layers/docs/keyed.md"

	// cartSize is the memory of a cart in testdata/carts.go, without a backup.
	cartSize = 200 * 32
	// settleWithin limits each wait for the shop's nodes.
	settleWithin = 2 * time.Minute
)

// TestMemoryLimit sizes three containers as the guide says. They must survive a crash, and then a deploy in which each
// node stops before its replacement starts.
func TestMemoryLimit(t *testing.T) {
	if os.Getenv("CLUSTER_E2E") == "skip" {
		t.Skip("CLUSTER_E2E is skip")
	}
	if do(t, "docker info -f {{.MemoryLimit}}") != "true" {
		leaveOut(t, "the test of memory limits", "this Docker Engine can't enforce them")
	}
	s := newShop(t)
	for i := range s.nodes {
		s.start(i)
	}
	s.settle(0)
	for i := range s.nodes {
		testutil.Must(t, s.get(i, "/fill", nil))
	}
	s.settle(s.carts)
	s.limitMemory()

	do(t, "docker kill "+s.nodes[0])
	s.nodes[0] = ""
	s.settle(s.carts)
	s.start(0)
	s.settle(s.carts)
	s.checkCarts()

	for i, node := range s.nodes {
		s.logPeak(node)
		do(t, "docker stop -t 60 "+node)
		if state := do(t, "docker inspect -f {{.State.ExitCode}},{{.State.OOMKilled}} "+node); state != "0,false" {
			t.Fatalf("%s has ended with the status and OOM flag %s", node, state)
		}
		s.start(i)
		s.await(func() error { _, err := s.status(i); return err })
	}
	s.settle(s.carts)
	s.checkCarts()
	for _, node := range s.nodes {
		s.logPeak(node)
	}
}

// A shop runs testdata/carts.go in three containers, which share the host's loopback interface.
type shop struct {
	*testing.T

	image, binary string
	carts         int
	mesh, web     []string
	nodes         [3]string // the names of the running containers
	started       int
	limits        string // the flags of docker run
}

func newShop(t *testing.T) *shop {
	t.Helper()
	addrs := testutil.MustGet(child.FreeAddrs(6))
	s := &shop{T: t, image: name + "-carts-" + strings.ToLower(rand.Text()), carts: 6000, mesh: addrs[:3], web: addrs[3:]}
	if testutil.Full() {
		s.carts *= 4
	}
	s.binary = testutil.Build(t, ".", "testdata/carts.go", "CGO_ENABLED=0")

	empty := filepath.Join(t.TempDir(), "empty.tar")
	testutil.Must(t, os.WriteFile(empty, make([]byte, 1024), 0o600))
	do(t, "docker import "+empty+" "+s.image)
	t.Cleanup(func() { do(t, "docker image remove "+s.image) })
	return s
}

func (s *shop) start(i int) {
	s.started++
	node := fmt.Sprint(s.image, "-", s.started)
	do(s.T, fmt.Sprintf("docker create --name %s --network host %s --volume %s:/node:ro --env LIBCLUSTER_SECRET "+
		"--env LIBCLUSTER_BIND=%s --env HTTP_ADDR=%s --env CARTS=%d %s /node %s",
		node, s.limits, s.binary, s.mesh[i], s.web[i], s.carts, s.image, strings.Join(s.mesh, " ")))
	s.Cleanup(func() {
		if s.Failed() {
			s.Log(node, do(s.T, "docker inspect -f OOMKilled={{.State.OOMKilled}} "+node), do(s.T, "docker logs --tail 30 "+node))
		}
		do(s.T, "docker rm --force "+node)
	})
	do(s.T, "docker start "+node)
	s.nodes[i] = node
}

// limitMemory measures the live heap, and gives all present and future nodes the guide's limits.
func (s *shop) limitMemory() {
	time.Sleep(5 * time.Second) // fresh JSON isn't compressed yet, and would make the limit more generous
	var largest int
	s.await(func() error {
		sum := 0
		largest = 0
		for i := range s.nodes {
			var live int
			if err := s.get(i, "/heap", &live); err != nil {
				return err
			}
			sum, largest = sum+live, max(largest, live)
		}
		if ratio := float64(sum) / float64(s.carts*cartSize); ratio > 2.6 {
			return fmt.Errorf("the live heap is %.1f times the size of the carts", ratio)
		}
		return nil
	})

	number := func(pattern string) int { return testutil.MustGet(strconv.Atoi(testutil.Find(s, keyedGuide, pattern))) }
	least := 1e6 * number(`Allow four times the live heap\*\*, but at least\s+(\d+) MB`)
	limit := max(4*largest, least)
	soft := limit / 100 * number("`GOMEMLIMIT` to\\s+(\\d+)%")
	s.Logf("the largest live heap is %d MB, so the limit is %d MB", largest/1e6, limit/1e6)

	hard := fmt.Sprintf("--memory %d --memory-swap %[1]d", limit)
	s.limits = fmt.Sprint(hard, " --env GOMEMLIMIT=", soft)
	for i, node := range s.nodes {
		testutil.Must(s, s.get(i, fmt.Sprint("/gomemlimit/", soft), nil))
		do(s.T, "docker update "+hard+" "+node)
	}
}

// settle waits until the running nodes are ready, see each other, and have all values with their backups.
func (s *shop) settle(values int) {
	s.Helper()
	s.await(func() error {
		running, members, held, backups := 0, 0, 0, 0
		for i, node := range s.nodes {
			if node == "" {
				continue
			}
			st, err := s.status(i)
			if err != nil {
				return err
			}
			running, members = running+1, members+len(st.Members)
			held, backups = held+st.Maps[0].Held, backups+st.Maps[0].Backups-st.Maps[0].WithoutBackup
		}
		if members != running*running || held != values || backups != values {
			return fmt.Errorf("%d nodes see %d members in all, and have %d values and %d backups", running, members, held, backups)
		}
		return nil
	})
}

// checkCarts finds every cart with its lines. It may take several attempts, because values can be moving.
func (s *shop) checkCarts() {
	s.Helper()
	found := map[int]bool{}
	s.await(func() error {
		for i := range s.nodes {
			var ids []int
			if err := s.get(i, "/intact", &ids); err != nil {
				return err
			}
			for _, id := range ids {
				found[id] = true
			}
		}
		if len(found) != s.carts {
			return fmt.Errorf("only %d of %d carts are intact", len(found), s.carts)
		}
		return nil
	})
}

func (s *shop) await(check func() error) {
	s.Helper()
	testutil.Eventually(s, settleWithin, check)
}

// status fails unless the node and all its members are ready.
func (s *shop) status(i int) (st status.Status, err error) {
	if err := s.get(i, "/status", &st); err != nil {
		return st, err
	}
	if st.NotReady != "" {
		return st, errors.New(st.NotReady)
	}
	for _, m := range st.Members {
		if m.State != "ready" {
			return st, fmt.Errorf("%s is %s", m.Node, m.State)
		}
	}
	return st, nil
}

func (s *shop) get(i int, path string, result any) error {
	request := testutil.MustGet(http.NewRequestWithContext(testutil.Within(s, settleWithin), http.MethodGet, "http://"+s.web[i]+path, nil))
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %s", path, body)
	case result == nil:
		return nil
	}
	return json.Unmarshal(body, result)
}

// logPeak shows a node's highest resident memory, if this machine can see its process.
func (s *shop) logPeak(node string) {
	text, _ := os.ReadFile("/proc/" + do(s.T, "docker inspect -f {{.State.Pid}} "+node) + "/status")
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "VmHWM") {
			s.Log(node, strings.Fields(line))
		}
	}
}
