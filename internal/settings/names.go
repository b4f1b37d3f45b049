package settings

import (
	"errors"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A program may make a name from a client's input, as with a singleton for each tenant. Names become labels of metrics,
// and lines of the doctor and of errors, even on other nodes. One invalid label fails a whole scrape, and a line break
// forges a line. A node therefore refuses such a name from its program. The protocol allows any bytes, so whoever
// prints a peer's name must still escape it.

// ErrNotPlain follows the name that [IsPlain] has refused.
var ErrNotPlain = errors.New("isn't plain text; want valid UTF-8 without control characters")

// IsPlain reports whether a program may use s as a name.
func IsPlain(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}

// Printable returns s if it is plain, and otherwise s in quotes, with escapes.
func Printable(s string) string {
	if IsPlain(s) {
		return s
	}
	return strconv.Quote(s)
}
