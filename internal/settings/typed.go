package settings

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file deals with what editors, shells and deployment tools leave in the text that people type.

// Trim removes what surrounds a value: white space, a byte order mark, and one pair of quotes. Shells remove the quotes
// in an environment file, but Docker's --env-file keeps them.
func Trim(text string) string {
	isBlank := func(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' }
	text = strings.TrimFunc(text, isBlank)
	for _, quote := range []string{`"`, "'"} {
		if strings.Count(text, quote) == 2 && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			return strings.TrimFunc(text[1:len(text)-1], isBlank)
		}
	}
	return text
}

// CheckTyped returns an error if text has something that a tool should have replaced or removed. The error's text is
// meant to follow the name of a setting.
func CheckTyped(text string) error {
	placeholder := regexp.MustCompile(strings.Join([]string{
		`[$#%]\{[^}]*\}`, `\$\([^)]*\)`, `\$[A-Za-z_]\w*`,
		`%[A-Za-z_]{3}\w*%`,        // on Windows; two letters could be an escape in a URL
		`\{\{[-\s]*[^-\sG].*?\}\}`, // but not a go-sockaddr template, such as {{ GetPrivateIP }}
	}, "|"))
	switch found := placeholder.FindString(text); {
	case found != "":
		return fmt.Errorf("has the placeholder %.40q, which wasn't expanded; want its value", found)
	case !utf8.ValidString(text):
		return errors.New("isn't UTF-8; if it comes from a file in UTF-16, convert that file")
	case strings.Contains(text, " #"), strings.Contains(text, "\t#"):
		return errors.New("has a comment; put that on its own line of the environment file")
	}
	return nil
}
