package main

import (
	"bytes"
	"fmt"
	"image/color"
	"os"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
)

// savePlot draws a bar for each ratio. The axis is logarithmic, so that twice as good and
// half as good have the same length.
func savePlot(path string, results []result) error {
	p := plot.New()
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = color.Gray{Y: 225}, nil
	p.Add(grid)

	var titles []string
	for _, r := range slices.Backward(results) {
		if r.other == "" {
			continue
		}
		if err := addBar(p, float64(len(titles)), median(r.ratios())); err != nil {
			return fmt.Errorf("plotting %q: %w", r.title, err)
		}
		titles = append(titles, fmt.Sprintf("%s (%s)", r.title, r.other))
	}
	p.NominalY(titles...)
	p.Y.Label.Text = " " // a left margin
	p.Y.Min, p.Y.Max = -0.7, float64(len(titles))

	var ticks plot.ConstantTicks
	for _, value := range []float64{0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30} {
		ticks = append(ticks, plot.Tick{Value: value, Label: fmt.Sprintf("%g×", value)})
	}
	p.X.Scale, p.X.Tick.Marker = plot.LogScale{}, ticks
	p.X.Min, p.X.Max = p.X.Min/6, p.X.Max*2 // room for the labels, also in a wider font
	p.X.Label.Text = "cluster relative to the alternative; right is better"

	for _, style := range []*text.Style{&p.X.Label.TextStyle, &p.X.Tick.Label, &p.Y.Tick.Label} {
		style.Font.Variant = "Sans"
	}
	return saveSVG(path, p, 620, vg.Length(50+20*len(titles)))
}

func saveSVG(path string, p *plot.Plot, width, height vg.Length) error {
	canvas, err := p.WriterTo(width, height, "svg")
	if err != nil {
		return err
	}
	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return err
	}

	// Few readers have the plot's font. Arial has the same widths.
	portable := bytes.ReplaceAll(svg.Bytes(), []byte("Liberation Sans"), []byte("Liberation Sans,Arial,sans-serif"))
	return os.WriteFile(path, portable, 0o644)
}

// addBar draws a bar from 1 to the ratio, with the ratio at its end.
func addBar(p *plot.Plot, y, ratio float64) error {
	end := plotter.XY{X: ratio, Y: y}
	bar, err := plotter.NewLine(plotter.XYs{{X: 1, Y: y}, end})
	if err != nil {
		return err
	}
	label, err := plotter.NewLabels(plotter.XYLabels{XYs: plotter.XYs{end}, Labels: []string{fmt.Sprintf("%.2f×", ratio)}})
	if err != nil {
		return err
	}

	style := &label.TextStyle[0]
	style.Font.Variant, style.YAlign = "Sans", text.YCenter
	bar.Width = 12
	if ratio >= 1 {
		bar.Color = color.RGBA{R: 0, G: 114, B: 178, A: 255}
		label.Offset.X = 4
	} else {
		bar.Color = color.RGBA{R: 213, G: 94, B: 0, A: 255}
		label.Offset.X, style.XAlign = -4, text.XRight
	}

	p.Add(bar, label)
	return nil
}
