// Command report runs the benchmarks in alternating rounds, and makes tables of the medians. Run it in
// internal/test/bench:
//
//	go run ./report -update                # measures all rows into results.txt, and then does what -render does
//	go run ./report -render                # writes the documents' tables and the plot from results.txt
//	go run ./report -rows Typed -rounds 3  # only prints some rows, and leaves their values in last.out
//
// An update keeps its values in update.out until it has them all. If it is interrupted, the same command continues it,
// provided that the commit and the date are still the same.
//
// Arguments after -- are passed to the benchmarks.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"
)

const resultsFile = "results.txt"

func main() {
	pattern := flag.String("rows", "", "measure only the rows whose title matches this `regexp`")
	rounds := flag.Int("rounds", 4, "how often to measure each row")
	nodes := flag.Int("nodes", publishedNodes, "the size of the cluster that forms and idles")
	updating := flag.Bool("update", false, "measure all rows, and rewrite results.txt, the tables and the plot")
	rendering := flag.Bool("render", false, "rewrite the tables and the plot from results.txt, without measuring")
	flag.Parse()

	var err error
	switch altered := *pattern != "" || *nodes != publishedNodes || flag.NArg() > 0; {
	case *rendering:
		err = render()
	case *updating && (altered || *rounds < 3):
		err = errors.New("-update needs all benchmarks as they are, and at least 3 rounds; remove the other arguments")
	case *updating:
		err = update(context.Background(), *rounds)
	default:
		err = printRows(context.Background(), *pattern, *rounds, *nodes)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func printRows(ctx context.Context, pattern string, rounds, nodes int) error {
	if rounds < 1 {
		return fmt.Errorf("-rounds is %d; want at least 1", rounds)
	}
	wanted, err := regexp.Compile(pattern)
	if err != nil {
		return fmt.Errorf("-rows: %w", err)
	}
	rows := slices.DeleteFunc(allRows(nodes), func(r row) bool { return !wanted.MatchString(r.title) })
	if len(rows) == 0 {
		return fmt.Errorf("-rows %q matches no row; README.md has their titles", pattern)
	}

	r := &run{names: benchmarks(rows), rounds: rounds, path: "last.out"}
	r.flags = append([]string{fmt.Sprint("-nodes=", nodes)}, flag.Args()...)
	if err := r.measure(ctx); err != nil {
		return err
	}
	rep, err := summarize(rows, r.output)
	if err != nil {
		return err
	}

	fmt.Print(rep.fullTable())
	if len(rep.sizing) > 0 {
		fmt.Print("\n", rep.sizingTable())
	}
	return nil
}

func update(ctx context.Context, rounds int) error {
	changes, err := command(ctx, "git", "status", "--porcelain")
	if err != nil {
		return err
	}
	if changes != "" {
		return fmt.Errorf("the tables name a commit, so commit these changes first:\n%s", changes)
	}
	warnIfBusy()

	r := &run{names: benchmarks(allRows(publishedNodes)), rounds: rounds, path: "update.out", resume: true, retries: 2}
	r.flags = []string{fmt.Sprint("-nodes=", publishedNodes)}
	if err := r.measure(ctx); err != nil {
		return err
	}
	if err := os.Rename(r.path, resultsFile); err != nil {
		return err
	}
	return render()
}

func render() error {
	output, err := os.ReadFile(resultsFile)
	if err != nil {
		return err
	}
	rep, err := summarize(publishedRows(output), output)
	if err != nil {
		return err
	}

	fmt.Print(rep.fullTable())
	for _, s := range rep.sections() {
		before, _, after, err := s.read()
		if err != nil {
			return err
		}
		if err := os.WriteFile(s.path, []byte(before+s.text+after), 0o644); err != nil {
			return err
		}
	}
	return savePlot("results.svg", rep.comparisons)
}

// A section is the generated text between two markers of a document.
type section struct{ path, marker, text string }

func (r report) sections() []section {
	return []section{
		{"README.md", "results", r.fullTable() + "\n![The ratios of the table](results.svg)\n"},
		{"README.md", "sizing", r.sizingTable()},
	}
}

// read splits the document at the section's current text.
func (s section) read() (before, current, after string, err error) {
	content, err := os.ReadFile(s.path)
	if err != nil {
		return "", "", "", err
	}

	begin, end := "<!-- begin "+s.marker+" -->\n", "<!-- end "+s.marker+" -->\n"
	before, rest, _ := strings.Cut(string(content), begin)
	current, after, found := strings.Cut(rest, end)
	if !found {
		return "", "", "", fmt.Errorf("%s needs the lines %q and %q", s.path, begin, end)
	}
	return before + begin, current, end + after, nil
}
