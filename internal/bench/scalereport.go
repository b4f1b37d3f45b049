//go:build !older

package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
)

// scaleFiles are the places where the results are kept.
type scaleFiles struct{ json, svg, doc string }

// update merges rows into the JSON file, where they replace those of the same clusters. Then
// it makes the plot and the table in the doc comment from that file.
func (f scaleFiles) update(measured []scaleRow) error {
	var rows []scaleRow
	b, err := os.ReadFile(f.json)
	if err == nil {
		err = json.Unmarshal(b, &rows)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("reading %s: %w", f.json, err)
	}
	order := func(a, b scaleRow) int {
		return cmp.Or(slices.Index(scaleKinds(), a.Transport)-slices.Index(scaleKinds(), b.Transport), a.Nodes-b.Nodes)
	}
	rows = slices.Concat(measured, rows)
	slices.SortStableFunc(rows, order)
	rows = slices.CompactFunc(rows, func(a, b scaleRow) bool { return order(a, b) == 0 })
	return errors.Join(
		write(f.json, func(w io.Writer) error {
			e := json.NewEncoder(w)
			e.SetIndent("", "  ")
			return e.Encode(rows)
		}),
		write(f.svg, func(w io.Writer) error { return writeScalePlot(w, rows) }),
		f.updateDoc(rows))
}

func (f scaleFiles) updateDoc(rows []scaleRow) error {
	doc, err := os.ReadFile(f.doc)
	if err != nil {
		return err
	}
	table := regexp.MustCompile(`//\ttransport +nodes.*\n(//\t.*\n)*`)
	if !table.Match(doc) {
		return fmt.Errorf("%s has no table that matches %s", f.doc, table)
	}
	var comment []byte
	for line := range strings.Lines(scaleTable(rows)) {
		comment = append(comment, "//\t"+line...)
	}
	return write(f.doc, func(w io.Writer) error {
		_, err := w.Write(table.ReplaceAllLiteral(doc, comment))
		return err
	})
}

// scaleTable returns a table with aligned columns.
func scaleTable(rows []scaleRow) string {
	var cells, aligned strings.Builder
	cells.WriteString("transport\tnodes")
	for _, m := range scaleMetrics() {
		cells.WriteString("\t" + m.name)
	}
	for _, r := range rows {
		fmt.Fprintf(&cells, "\n%s\t%d", r.Transport, r.Nodes)
		for _, m := range scaleMetrics() {
			cells.WriteString("\t" + m.text(m.value(r)))
		}
	}
	w := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(w, cells.String()) // a Builder never fails
	_ = w.Flush()
	return aligned.String()
}
