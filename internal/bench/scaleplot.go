//go:build !older

package main

import (
	"fmt"
	"io"
	"math"
	"slices"
)

// A scaleMetric is a column of the table, and a panel of the plot.
type scaleMetric struct {
	name, title string
	value       func(scaleRow) float64
	text        func(float64) string
}

func scaleMetrics() []scaleMetric {
	seconds := rounded(1, "s")
	return []scaleMetric{
		{"memory", "Memory", func(r scaleRow) float64 { return r.Memory }, rounded(1e6, "MB")},
		{"CPU", "CPU", func(r scaleRow) float64 { return r.CPU }, rounded(1e-3, "ms/s")},
		{"sent", "Bytes sent", func(r scaleRow) float64 { return r.Sent }, rounded(1e3, "kB/s")},
		{"form", "Time to form", func(r scaleRow) float64 { return r.Form }, seconds},
		{"notice", "Time to notice a dead node", func(r scaleRow) float64 { return r.Notice }, seconds},
		{"heal", "Time to heal", func(r scaleRow) float64 { return r.Heal }, func(v float64) string {
			if v == 0 {
				return "never"
			}
			return seconds(v)
		}},
	}
}

// rounded formats values in a unit of some size, with at least two significant digits.
func rounded(size float64, unit string) func(float64) string {
	return func(v float64) string {
		if v /= size; v >= 10 {
			return fmt.Sprintf("%.0f %s", v, unit)
		}
		return fmt.Sprintf("%.2g %s", v, unit)
	}
}

// The measures of a panel of the plot, in pixels. There are three in a row.
const (
	scaleWidth  = 440
	scaleHeight = 250
	scaleInset  = 44
)

// writeScalePlot draws one panel for each metric. Both of its scales are logarithmic.
func writeScalePlot(w io.Writer, rows []scaleRow) error {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r scaleRow) bool { return r.Transport == scaleAlone })
	if len(rows) == 0 {
		return nil
	}
	d := &drawing{}
	for i, m := range scaleMetrics() {
		d.scalePanel(m, rows, float64(i%3*scaleWidth), float64(i/3*scaleHeight))
	}
	d.text(plotMargin, 2*scaleHeight+16, 12, inkMissed, "start", "600", scaleMesh)
	d.text(plotMargin+50, 2*scaleHeight+16, 12, inkReached, "start", "600", scaleMemberlist)
	d.text(plotMargin+140, 2*scaleHeight+16, 12, inkNone, "start", "600", scaleSlow)
	d.text(plotMargin+270, 2*scaleHeight+16, 12, inkFaint, "start", "", "by the number of nodes; memory, CPU and bytes are those of one node that does nothing")
	_, err := fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" width="%[1]d" height="%[2]d" font-family="system-ui, 'DejaVu Sans', sans-serif">`+"\n"+
		`<rect width="100%%" height="100%%" rx="8" fill="#ffffff"/>`+"\n%s</svg>\n", 3*scaleWidth, 2*scaleHeight+32, d.b.String())
	return err
}

// scalePanel draws a metric of all clusters, with its values beside the dots.
func (d *drawing) scalePanel(m scaleMetric, rows []scaleRow, x, y float64) {
	value := func(r scaleRow) float64 { return math.Log(max(m.value(r), 1e-6)) }
	size := func(r scaleRow) float64 { return math.Log(float64(r.Nodes)) }
	// place returns where a row is between the least and the most, from 0 to 1.
	place := func(r scaleRow, of func(scaleRow) float64) float64 {
		least, most := math.Inf(1), math.Inf(-1)
		for _, other := range rows {
			least, most = min(least, of(other)), max(most, of(other))
		}
		return (of(r) - least) / max(most-least, 1e-9)
	}
	bottom := y + scaleHeight - scaleInset
	d.text(x+plotMargin, y+28, 14, inkText, "start", "600", m.title)
	d.line(x+plotMargin, bottom+22, x+scaleWidth-plotMargin, bottom+22, 1, inkGrid)
	before := map[string][2]float64{}
	for _, r := range rows {
		ink := map[string]string{scaleMesh: inkMissed, scaleMemberlist: inkReached, scaleSlow: inkNone}[r.Transport]
		at := [2]float64{
			x + scaleInset + place(r, size)*(scaleWidth-2*scaleInset),
			bottom - place(r, value)*(scaleHeight-3*scaleInset),
		}
		if from, ok := before[r.Transport]; ok {
			d.line(from[0], from[1], at[0], at[1], 2, ink)
		}
		before[r.Transport] = at
		fmt.Fprintf(&d.b, `<circle cx="%.1f" cy="%.1f" r="4" fill="%s"/>`+"\n", at[0], at[1], ink)
		offset := -8.0 // above the dot, unless another cluster of this size is higher
		if slices.ContainsFunc(rows, func(other scaleRow) bool { return other.Nodes == r.Nodes && value(other) > value(r) }) {
			offset = 16
		}
		d.text(at[0], at[1]+offset, 10, ink, "middle", "", m.text(m.value(r)))
		d.text(at[0], bottom+36, 10, inkFaint, "middle", "", fmt.Sprint(r.Nodes))
	}
}
