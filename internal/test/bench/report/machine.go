package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

// checkMachine checks that the machine has all that the run needs. It returns the header of the run's output, in the
// format of Go's benchmarks.
func (r *run) checkMachine(ctx context.Context) (header string, err error) {
	var errs []error
	ask := func(program string, args ...string) string {
		out, err := command(ctx, program, args...)
		errs = append(errs, err)
		return out
	}
	needs := func(part string) bool {
		return slices.ContainsFunc(r.names, func(name string) bool { return strings.Contains(name, part) })
	}

	var versions []string
	for _, m := range []struct{ name, path string }{
		{"memberlist", "github.com/hashicorp/memberlist"},
		{"hashicorp/raft", "github.com/hashicorp/raft"},
		{"ckit", "github.com/grafana/ckit"},
		{"client-go", "k8s.io/client-go"},
		{"grpc-go", "google.golang.org/grpc"},
		{"nats-server", "github.com/nats-io/nats-server/v2"},
		{"nats.go", "github.com/nats-io/nats.go"},
		{"go-redis", "github.com/redis/go-redis/v9"},
	} {
		versions = append(versions, m.name+" "+ask("go", "list", "-m", "-f", "{{.Version}}", m.path))
	}

	version := regexp.MustCompile(`\d+\.\d+\.\d+`)
	if needs("Redis") {
		versions = append(versions, "Redis "+version.FindString(ask("redis-server", "--version")))
		ask("redis-cli", "--tls", "--version") // fails if Redis was built without TLS
	}
	if needs("HAProxy") {
		versions = append(versions, "HAProxy "+version.FindString(ask("haproxy", "-v")))
	}
	if needs(healing) {
		ask("unshare", "--map-root-user", "--net", "sh", "-ec", "ip link set lo up; nft add table ip probe")
	}

	commit := ask("git", "describe", "--always", "--dirty", "--abbrev=8", "--exclude=*")
	if err := errors.Join(errs...); err != nil {
		return "", fmt.Errorf("something is missing; README.md says what the benchmarks need:\n%w", err)
	}
	return fmt.Sprintf("commit: %s\ndate: %s\ngo: %s\nplatform: %s/%s\ncpus: %d\nrounds: %d\nalternatives: %s\n",
		commit, time.Now().Format(time.DateOnly), runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU(),
		r.rounds, strings.Join(versions, ", ")), nil
}

// warnIfBusy only warns, because the load may be that of building this command.
func warnIfBusy() {
	text, _ := os.ReadFile("/proc/loadavg")
	var load float64
	if _, err := fmt.Sscan(string(text), &load); err == nil && load > 1 {
		log.Printf("warning: the load average is %.1f, but the figures need an idle machine", load)
	}
}

// command runs a program, and returns its standard output.
func command(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr, cmd.WaitDelay = os.Stderr, 10*time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}
