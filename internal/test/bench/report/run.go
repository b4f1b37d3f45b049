package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// failureMark begins the line that records a failed measurement, so that repeating it hides nothing.
const failureMark = "# failed: "

// A run measures each benchmark once per round, in a new process.
type run struct {
	names   []string // of the benchmarks
	flags   []string // for the benchmarks
	rounds  int
	retries int    // how often a failed measurement is repeated
	path    string // the file that has the output so far
	resume  bool   // keep that file's results if it has the same header

	mu     sync.Mutex // guards output and its file
	output []byte
}

// A benchFunc runs one benchmark, and returns the line with its result.
type benchFunc func(name string) (string, error)

func (r *run) measure(ctx context.Context) error {
	header, err := r.checkMachine(ctx)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	log.Print("building the benchmarks")
	build := []string{"test", "-c", "-vet=off", "-o", dir, "."}
	if slices.ContainsFunc(r.names, isKubernetes) {
		build = append(build, "./kubernetes")
	}
	if _, err := command(ctx, "go", build...); err != nil {
		return err
	}
	return r.allRounds(header, func(name string) (string, error) { return r.execute(ctx, dir, name) })
}

func (r *run) allRounds(header string, bench benchFunc) error {
	r.output = []byte(header)
	if earlier, err := os.ReadFile(r.path); r.resume && err == nil && bytes.HasPrefix(earlier, r.output) {
		log.Print("continuing ", r.path)
		r.output = earlier
	}

	names := slices.Clone(r.names)
	for round := range r.rounds {
		for _, name := range names {
			if name == healing || r.count(name) > round {
				continue
			}
			log.Printf("round %d of %d: %s", round+1, r.rounds, name)
			if err := r.sample(name, bench); err != nil {
				return err
			}
		}
		slices.Reverse(names) // so that no system always runs first
	}

	var rounds errgroup.Group
	if slices.Contains(names, healing) {
		log.Print("all rounds at once: ", healing)
		for range r.rounds - r.count(healing) {
			rounds.Go(func() error { return r.sample(healing, bench) })
		}
	}
	return rounds.Wait()
}

// count returns how many results of a benchmark the output has.
func (r *run) count(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(resultLine(name).FindAll(r.output, -1))
}

// sample adds one result of a benchmark to the output.
func (r *run) sample(name string, bench benchFunc) error {
	for attempt := 0; ; attempt++ {
		line, err := bench(name)
		if err == nil {
			return r.record(line)
		}
		if recordErr := r.record(failureMark + name); recordErr != nil || attempt == r.retries {
			return errors.Join(err, recordErr)
		}
		log.Print("repeating after a failure: ", err)
	}
}

func (r *run) record(line string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.output = append(r.output, line+"\n"...)
	return os.WriteFile(r.path, r.output, 0o644)
}

// execute runs a benchmark of the test binaries in dir, and returns the line with its result.
func (r *run) execute(ctx context.Context, dir, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // -test.timeout doesn't apply to benchmarks
	defer cancel()

	binary, flags := "bench.test", r.flags
	if isKubernetes(name) {
		binary, flags = "kubernetes.test", nil // it defines no flags
	}
	exactly := "^Benchmark" + strings.ReplaceAll(name, "/", "$/^") + "$"
	args := append([]string{"-test.run=^$", "-test.bench=" + exactly, "-test.benchtime=200ms"}, flags...)
	out, err := command(ctx, filepath.Join(dir, binary), args...)
	if err != nil {
		return "", err
	}

	line := resultLine(name).FindString(out)
	if line == "" {
		return "", fmt.Errorf("%s printed no result:\n%s", name, out)
	}
	return line, nil
}

func resultLine(name string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^Benchmark` + regexp.QuoteMeta(name) + `(-\d+)?[ \t]+\d.*`)
}

// isKubernetes reports whether a benchmark is in the package kubernetes.
func isKubernetes(name string) bool { return strings.HasPrefix(name, "Watch/") }
