// Command report runs the benchmarks in alternating rounds and prints a table of the
// medians. Run it in internal/test/bench:
//
//	go run ./report -update                   # rewrites README.md's table and plot
//	go run ./report -rows requests -rounds 3  # only prints some rows
//	go run ./report -rows requests -update    # keeps the results of the other rows
//
// Arguments after -- are passed to the benchmarks.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

func main() {
	pattern := flag.String("rows", "", "measure only the rows whose title matches this `regexp`")
	rounds := flag.Int("rounds", 5, "how often to measure each row")
	nodes := flag.Int("nodes", 100, "the size of the cluster that forms and idles")
	update := flag.Bool("update", false, "rewrite results.txt, results.svg and the table in README.md")
	flag.Parse()

	if err := run(context.Background(), *pattern, *rounds, *nodes, *update); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, pattern string, rounds, nodes int, update bool) error {
	if rounds < 1 {
		return fmt.Errorf("-rounds is %d; want at least 1", rounds)
	}
	if update && flag.NArg() > 0 {
		return errors.New("-update needs the benchmarks as they are; remove the other arguments")
	}
	rows, err := selectRows(pattern, nodes)
	if err != nil {
		return err
	}

	output, err := measure(ctx, rows, rounds, nodes)
	if err != nil {
		return err
	}
	if update && pattern != "" {
		earlier, err := os.ReadFile("results.txt")
		if err != nil {
			return err
		}
		output = append(without(earlier, benchmarks(rows)), output...)
		rows = allRows(nodes)
	}
	results, err := summarize(rows, output)
	if err != nil {
		return err
	}

	text := table(results, rounds)
	fmt.Print(text)
	if !update {
		return nil
	}
	return errors.Join(
		os.WriteFile("results.txt", output, 0o644),
		replaceTable("README.md", text),
		savePlot("results.svg", results),
	)
}

// without removes the lines of some benchmarks from an output.
func without(output []byte, names []string) (rest []byte) {
	for line := range bytes.Lines(output) {
		if !slices.ContainsFunc(names, func(name string) bool { return bytes.HasPrefix(line, []byte("Benchmark"+name)) }) {
			rest = append(rest, line...)
		}
	}
	return rest
}

func selectRows(pattern string, nodes int) ([]row, error) {
	wanted, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("-rows: %w", err)
	}

	rows := slices.DeleteFunc(allRows(nodes), func(r row) bool { return !wanted.MatchString(r.title) })
	if len(rows) == 0 {
		return nil, fmt.Errorf("-rows %q matches no row; README.md has their titles", pattern)
	}
	return rows, nil
}

// measure runs each benchmark once per round, in a new process, and returns all output.
func measure(ctx context.Context, rows []row, rounds, nodes int) ([]byte, error) {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	binary := filepath.Join(dir, "bench.test")
	if out, err := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-o", binary, ".").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("building the benchmarks: %w\n%s", err, out)
	}

	var output []byte
	names := benchmarks(rows)
	for round := range rounds {
		log.Printf("round %d of %d", round+1, rounds)
		for _, name := range names {
			lines, err := runBenchmark(ctx, binary, name, nodes)
			if err != nil {
				return nil, err
			}
			output = append(output, lines...)
		}

		slices.Reverse(names) // so that no system always runs first
	}
	return output, nil
}

// benchmarks returns the names of the benchmarks that the rows need, each once.
func benchmarks(rows []row) []string {
	var names []string
	for _, r := range rows {
		for _, system := range r.systems() {
			if name := r.name(system); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// runBenchmark returns the line with the benchmark's result.
func runBenchmark(ctx context.Context, binary, name string, nodes int) ([]byte, error) {
	exactly := "^Benchmark" + strings.ReplaceAll(name, "/", "$/^") + "$"
	args := []string{"-test.run=^$", "-test.bench=" + exactly, "-test.benchtime=200ms", fmt.Sprint("-nodes=", nodes)}
	args = append(args, flag.Args()...)

	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", name, err, out)
	}

	for line := range bytes.Lines(out) {
		if bytes.HasPrefix(line, []byte("Benchmark")) {
			return line, nil
		}
	}
	return nil, fmt.Errorf("%s printed no result:\n%s", name, out)
}
