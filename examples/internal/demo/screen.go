package demo

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/term"
)

// A screen prints a log. In a terminal, it also keeps a picture up to date below the log.
type screen struct {
	out     *os.File
	live    bool
	color   bool
	began   time.Time
	picture func(width, height int) []string
	changed bool  // the picture of the nodes' links needs redrawing
	drawn   int   // the height of the picture on the screen
	err     error // the error of the first write to the terminal that failed
}

func newScreen(out *os.File) *screen {
	// A Windows console may not support escape sequences.
	live := term.IsTerminal(int(out.Fd())) && os.Getenv("TERM") != "dumb" && runtime.GOOS != "windows"
	return &screen{out: out, live: live, color: live && os.Getenv("NO_COLOR") == "", began: time.Now()}
}

// Escape sequences from ECMA-48.
const (
	bold   = "\x1b[1m"
	dim    = "\x1b[2m"
	red    = "\x1b[31m"
	green  = "\x1b[32m"
	yellow = "\x1b[33m"
	plain  = "\x1b[0m"
)

func (s *screen) style(code, text string) string {
	if !s.color {
		return text
	}
	return code + text + plain
}

// The signs that begin a line of the log.
const (
	arrow = "→"
	check = "✔"
	cross = "✗"
)

func (s *screen) title(format string, args ...any) {
	s.print("\n  %s\n", s.style(bold, fmt.Sprintf(format, args...)))
}

// log adds a line with the time since the start and a sign.
func (s *screen) log(sign, format string, args ...any) {
	stamp := s.style(dim, fmt.Sprintf("%6.2fs", time.Since(s.began).Seconds()))
	color := map[string]string{arrow: dim, check: green, cross: red}[sign]
	s.print("  %s  %s %s", stamp, s.style(color, sign), fmt.Sprintf(format, args...))
}

// print adds a line to the log, above the picture of the nodes' links.
func (s *screen) print(format string, args ...any) { s.write(fmt.Sprintf(format, args...) + "\n") }

// draw shows the picture of the nodes' links if it has changed.
func (s *screen) draw() {
	if s.changed {
		s.write("")
	}
}

// clear removes the picture of the nodes' links from the terminal permanently.
func (s *screen) clear() {
	s.picture = nil
	s.write("")
}

// write replaces the picture with text and redraws it below. A single write avoids flicker.
func (s *screen) write(text string) {
	s.changed = false
	if !s.live {
		s.put(text)
		return
	}

	var lines []string
	if s.picture != nil {
		width, height, err := term.GetSize(int(s.out.Fd()))
		if err != nil || width <= 0 {
			width, height = 80, 24
		}
		lines = s.picture(width, height)
	}

	var b strings.Builder
	b.WriteString("\r") // the terminal may have echoed ^C
	if s.drawn > 0 {
		fmt.Fprintf(&b, "\x1b[%dA", s.drawn)
	}
	b.WriteString(strings.ReplaceAll(text, "\n", "\x1b[K\n"))
	for _, l := range lines {
		b.WriteString(l + "\x1b[K\n")
	}
	b.WriteString("\x1b[J")

	s.drawn = len(lines)
	s.put(b.String())
}

// put writes text, unless an earlier write has failed.
func (s *screen) put(text string) {
	if s.err == nil {
		_, s.err = s.out.WriteString(text)
	}
}

// count returns, for example, "1 connection" or "2 connections".
func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprintf("%d %s", n, what)
}
