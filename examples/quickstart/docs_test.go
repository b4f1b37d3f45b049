//go:build docs && processes

package main

import (
	"bytes"
	"fmt"
	"html"
	"os"
	"regexp"
	"strings"
	"testing"
)

// pictureFile is the picture in the README. To draw it again, run
// QUICKSTART_PICTURE=1 go test -tags docs,processes -run TestDocs.
const pictureFile = "../../.github/quickstart.svg"

// The README's picture shows what the program prints, except for the numbers.
func TestDocsPicture(t *testing.T) {
	stdout, _, _ := runProgram(t, "")
	if os.Getenv("QUICKSTART_PICTURE") != "" {
		if err := os.WriteFile(pictureFile, draw(t, stdout), 0o644); err != nil { //nolint:gosec // it is public
			t.Fatal(err)
		}
	}
	picture, err := os.ReadFile(pictureFile)
	if err != nil {
		t.Fatal(err)
	}
	var shown []string
	for _, line := range regexp.MustCompile(`>([^<]*)</text>`).FindAllSubmatch(picture, -1) {
		shown = append(shown, html.UnescapeString(string(line[1])))
	}
	alike := func(s string) string {
		return strings.TrimSpace(regexp.MustCompile(` *\d+(\.\d+)?`).ReplaceAllString(s, " N"))
	}
	if got, want := alike(strings.Join(shown, "\n")), alike(stdout); got != want {
		t.Errorf("the picture has\n%s\nand the program prints\n%s", got, want)
	}
}

// draw makes a picture of lines in a terminal.
func draw(t *testing.T, text string) []byte {
	t.Helper()
	const row, top = 20, 30
	lines := strings.Split(strings.Trim(text, "\n"), "\n")
	var svg bytes.Buffer
	fmt.Fprintf(&svg, `<svg xmlns="http://www.w3.org/2000/svg" width="720" height="%d" `+
		`font-family="ui-monospace, Menlo, Consolas, monospace" font-size="14">`+"\n", top+row*len(lines))
	fmt.Fprintln(&svg, `<rect width="100%" height="100%" rx="8" fill="#0d1117"/>`)
	for i, line := range lines {
		color := "#e6edf3"
		switch {
		case strings.Contains(line, "✔"):
			color = "#3fb950"
		case strings.Contains(line, "✗"):
			color = "#ff7b72"
		}
		fmt.Fprintf(&svg, `<text x="12" y="%d" fill="%s" xml:space="preserve">%s</text>`+"\n", top+row*i, color, html.EscapeString(line))
	}
	fmt.Fprintln(&svg, `</svg>`)
	return svg.Bytes()
}
