package main

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/perf/benchfmt"
)

// A result has a row's values, one per round.
type result struct {
	row

	ourValues, otherValues []float64
}

// summarize finds each row's values in the output of the benchmarks.
func summarize(rows []row, output []byte) ([]result, error) {
	type key struct{ name, metric string }
	values := map[key][]float64{}
	procs := regexp.MustCompile(`-\d+$`) // go test appends GOMAXPROCS to a name

	reader := benchfmt.NewReader(bytes.NewReader(output), "output")
	for reader.Scan() {
		switch record := reader.Result().(type) {
		case *benchfmt.SyntaxError:
			return nil, record
		case *benchfmt.Result:
			name := procs.ReplaceAllString(record.Name.String(), "")
			for _, v := range record.Values {
				if v.OrigUnit != "" { // the reader has converted nanoseconds to seconds
					v.Value, v.Unit = v.OrigValue, v.OrigUnit
				}
				k := key{name, v.Unit}
				values[k] = append(values[k], v.Value)
			}
		}
	}

	var results []result
	for _, r := range rows {
		for _, system := range r.systems() {
			if len(values[key{r.name(system), r.metric}]) == 0 {
				return nil, fmt.Errorf("%s didn't report %s", r.name(system), r.metric)
			}
		}
		results = append(results, result{r, values[key{r.name(ours), r.metric}], values[key{r.name(r.other), r.metric}]})
	}
	return results, reader.Err()
}

// ratios returns how many times better this library was in each round. Comparing within
// a round cancels out slow changes in the machine's speed.
func (r result) ratios() []float64 {
	var ratios []float64
	for i, other := range r.otherValues {
		if r.metric == rate {
			ratios = append(ratios, r.ourValues[i]/other)
		} else {
			ratios = append(ratios, other/r.ourValues[i])
		}
	}
	return ratios
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// table formats the results as Markdown.
func table(results []result, rounds int) string {
	var b strings.Builder
	b.WriteString("| work | cluster | alternative | ratio (range) |\n| --- | ---: | ---: | ---: |\n")

	for _, r := range results {
		var other, ratio string
		if ratios := r.ratios(); len(ratios) > 0 {
			other = r.other + ": " + number(median(r.otherValues)) + r.unit
			ratio = fmt.Sprintf("**%.2f** (%.2f to %.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
		}
		fmt.Fprintf(&b, "| %s | %s%s | %s | %s |\n", r.title, number(median(r.ourValues)), r.unit, other, ratio)
	}

	fmt.Fprintf(&b, "\nMedians of %d rounds; %s, %s/%s, %d CPUs. A ratio above 1 means that `cluster` is better.\n",
		rounds, runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU())
	return b.String()
}

// number rounds to three significant digits and separates thousands.
func number(value float64) string {
	if value < 100 {
		return fmt.Sprintf("%#.3g", value)
	}

	step := math.Pow(10, math.Floor(math.Log10(value))-2)
	digits := strconv.Itoa(int(math.Round(value/step) * step))
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// replaceTable replaces the text between two markers in a file.
func replaceTable(path, text string) error {
	const begin, end = "<!-- begin results -->\n", "<!-- end results -->\n"

	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	before, rest, _ := strings.Cut(string(content), begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return fmt.Errorf("%s needs the lines %q and %q", path, begin, end)
	}

	const image = "\n![The ratios of the table](results.svg)\n"
	return os.WriteFile(path, []byte(before+begin+text+image+end+after), 0o644)
}
