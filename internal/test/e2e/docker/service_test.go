//go:build linux

package docker_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/readme"
)

const (
	// releaseWithin limits each of the guide's commands, and each wait for the end of a release.
	releaseWithin = 5 * time.Minute

	pages = 30

	// These lines of a Dockerfile make a release bad.
	exitsAtOnce = "ENV HTTP_ADDR=no-port"
	wrongSecret = `ENTRYPOINT ["env", "LIBCLUSTER_SECRET=not-what-the-replicas-have", "/node"]`
	crashesLate = `ENTRYPOINT ["sh", "-c", "/node $0 & sleep 20; exit 1"]`
)

// A service runs examples/visits on Compose or on Swarm.
type service struct {
	*testing.T

	name     string // replaces the guide's "web"
	dir      string // where the operator works
	env      []string
	list     string // a command that prints the IDs of the replicas
	releases int    // how many Dockerfiles were written
	visits   int    // to each page
}

// newService builds the program. It removes the service's images when the test ends.
func newService(t *testing.T, suffix string) *service {
	t.Helper()
	s := &service{T: t, name: fmt.Sprint(name, "-", suffix, "-", os.Getpid()), env: os.Environ()}
	s.dir = filepath.Dir(readme.Build(t, readme.Visits(t), "CGO_ENABLED=0"))
	t.Cleanup(func() { s.run("docker images -q -f label=" + s.name + " | uniq | xargs -r docker rmi --force") })
	return s
}

// printed returns a recipe from the guide or the example, with the service's name.
func (s *service) printed(page, pattern string) string {
	s.Helper()
	return strings.ReplaceAll(testutil.Find(s, page, pattern), "web", s.name)
}

// composeFile returns the guide's compose.yaml. Docker must not forward lookups to the host's DNS server.
func (s *service) composeFile() string {
	return s.printed(guide, composeBlock) + "    dns: 127.0.0.1\n"
}

// nextRelease writes the guide's Dockerfile with one more line, so that it builds a new image.
func (s *service) nextRelease(line string) {
	s.Helper()
	s.releases++
	more := fmt.Sprintf("ENV RELEASE=%d\n%s\n", s.releases, line)
	write(s.T, s.dir, "Dockerfile", dockerfile(s.T, s.dir, s.name)+more)
}

// shell runs a script in a new shell.
func (s *service) shell(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), releaseWithin) // some run after the test
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", script)
	cmd.Dir, cmd.Env, cmd.WaitDelay = s.dir, s.env, time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run is like shell, for a script that must succeed.
func (s *service) run(script string) string {
	s.Helper()
	out, err := s.shell(script)
	if err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// awaitReady repeats a check until it prints what the guide promises.
func (s *service) awaitReady(check string) {
	s.Helper()
	want := s.printed(guide, "(?s)This check[^`]*`(\\w+)`")
	testutil.Eventually(s, 2*formWithin, func() error {
		if out, _ := s.shell(check); out != want {
			return fmt.Errorf("%s: got %q; want %q", check, out, want)
		}
		return nil
	})
}

func (s *service) replicas() []string { return strings.Fields(s.run(s.list)) }

// common returns how many replicas are in both lists.
func common(old, now []string) int {
	return len(slices.DeleteFunc(slices.Clone(now), func(id string) bool { return !slices.Contains(old, id) }))
}

// visit visits each page through each replica, and checks that no earlier visit is lost.
func (s *service) visit(after string) {
	s.Helper()
	replicas := s.replicas()
	if len(replicas) == 0 {
		s.Fatalf("after %s, no replica runs", after)
	}
	url := fmt.Sprint("127.0.0.1:8080/debug/cluster/readyz?members=", len(replicas))
	for _, id := range replicas {
		s.awaitReady("docker exec " + id + " wget -qO- " + url)
	}
	for _, id := range replicas {
		s.visits++
		out := s.run(fmt.Sprintf("docker exec %s wget -qO- $(seq -f 127.0.0.1:8080/pages/%%g %d)", id, pages))
		if kept := strings.Count(out, fmt.Sprintf("visit %d,", s.visits)); kept != pages {
			s.Fatalf("after %s, %d of %d pages count visit %d:\n%s", after, kept, pages, s.visits, out)
		}
	}
}

// wantUnset checks that the recipe leaves LIBCLUSTER_BOOTSTRAP_EXPECT unset, because the first replicas would wait for
// each other.
func (s *service) wantUnset(recipe string) {
	s.Helper()
	if strings.Contains(recipe, "LIBCLUSTER_BOOTSTRAP_EXPECT") {
		s.Fatalf("the recipe sets LIBCLUSTER_BOOTSTRAP_EXPECT:\n%s", recipe)
	}
}
