// Command against compares the supervisor with that of an older commit, in one run:
//
//	go run ./against -commit 0d87497 -rounds 5
//
// It builds package supervise with both versions, runs them in turn, and prints the medians
// of CPU time and elapsed time, and their ratios. It needs the repository's history.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	commit := flag.String("commit", "0d87497", "the older `commit`")
	rounds := flag.Int("rounds", 5, "how often each version runs")
	flag.Parse()
	if err := compare(*commit, *rounds); err != nil {
		fmt.Fprintln(os.Stderr, "against:", err)
		os.Exit(1)
	}
}

func compare(commit string, rounds int) error {
	dir, err := os.MkdirTemp("", "against")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	older, newer := filepath.Join(dir, "older"), filepath.Join(dir, "newer")
	if err := run(".", "go", "build", "-o", newer, "./supervise"); err != nil {
		return err
	}
	if err := buildOlder(commit, filepath.Join(dir, "tree"), older); err != nil {
		return err
	}
	for _, workload := range []string{"topologies", "unreachable"} {
		var before, now samples
		for range rounds {
			if err := errors.Join(before.measure(older, workload), now.measure(newer, workload)); err != nil {
				return err
			}
		}
		row := func(what string, now, before float64) {
			fmt.Printf("%-12s %-7s %.3f s, %s %.3f s: %.2f times\n", workload, what, now, commit, before, now/before)
		}
		row("CPU", median(now.cpu), median(before.cpu))
		row("elapsed", median(now.elapsed), median(before.elapsed))
	}
	return nil
}

// buildOlder builds package supervise inside the tree of a commit.
func buildOlder(commit, tree, program string) error {
	source, err := os.ReadFile("supervise/main.go")
	if err != nil {
		return err
	}
	if err := run(".", "git", "worktree", "add", "--detach", tree, commit); err != nil {
		return err
	}
	defer func() { _ = run(".", "git", "worktree", "remove", "--force", tree) }()
	folder := filepath.Join(tree, "supervise")
	if err := os.Mkdir(folder, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(folder, "main.go"), source, 0o600); err != nil {
		return err
	}
	return run(tree, "go", "build", "-o", program, "./supervise")
}

func run(dir, name string, args ...string) error {
	c := exec.CommandContext(context.Background(), name, args...)
	c.Dir = dir
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

// samples are the seconds that each round took.
type samples struct{ cpu, elapsed []float64 }

func (s *samples) measure(program, workload string) error {
	out, err := exec.CommandContext(context.Background(), program, workload).Output()
	if err != nil {
		return fmt.Errorf("%s: %w", workload, err)
	}
	var cpu, elapsed float64
	_, err = fmt.Sscan(string(out), &cpu, &elapsed)
	s.cpu, s.elapsed = append(s.cpu, cpu), append(s.elapsed, elapsed)
	return err
}

func median(of []float64) float64 {
	slices.Sort(of)
	return of[len(of)/2]
}
