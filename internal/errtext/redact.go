package errtext

import (
	"net/url"
	"regexp"
	"strings"
)

// This file removes passwords and tokens from the URLs in errors.
//
// The errors of user code appear in the log and on the status page. Those of an HTTP client quote the whole URL, which
// often has a token in it.

// urlPattern matches a URL from its "://", and captures the host and path. People often fail to escape a password, so
// the user can end in three ways. JSON may escape the slashes.
var urlPattern = regexp.MustCompile(`:\\*/\\*/(?:` +
	`[^\s"/?#]*:[^\s"/?#]*[?#][^\s"=]*@|` + // after a "?" or "#", if no path precedes it and no parameter follows
	`[^\s"?#]*@|` + // at the last "@" before the query
	`[^\s"/:?#[]*:\d*[^\s"/?#\d][^\s"]*@` + // at the last "@", if a colon has no port
	`)?([^\s"?#\\]*)(?:\\.|[^\s"])*`)

// parseErrorPattern matches the start of an error from url.Parse, and captures the URL.
var parseErrorPattern = regexp.MustCompile(`parse \\*"([^\s"]*://.*?)\\*": `)

// passwordPattern matches a password in a connection string such as "host=db password=x" or "Server=db;Pwd={x}". That hides
// the shell's PWD too. An unclosed brace hides the rest, or each one would cost a search to the end of the text.
var passwordPattern = regexp.MustCompile(`(?i)((?:^|[;\s])(?:password|pwd)=)(?:\{[^}]*\}?|'[^']*'|"[^"]*"|[^\s;"]*)`)

const invalidURL = ": the URL is invalid, and not shown because it may have a password; " +
	"want scheme://host/path, with special characters escaped"

// redactURLs returns err, or an error that wraps it. In its text, each URL lacks user, query and fragment.
func redactURLs(err error) error {
	text := err.Error()
	for _, e := range urlErrors(err) {
		u, parseErr := url.Parse(e.URL)
		if parseErr != nil || !strings.HasPrefix(e.URL[len(u.Scheme):], "://") || strings.Contains(e.URL, " ") {
			// Any part may be a password, and the cause may quote it too.
			text = strings.ReplaceAll(text, e.Error(), e.Op+invalidURL)
		}
	}

	if text = Redact(text); text == err.Error() {
		return err
	}
	return Reword(err, text)
}

// Redact removes the user, query, and fragment of each URL in a text, and the passwords of connection strings.
func Redact(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = cutAtInvalidURL(line)
	}
	text = passwordPattern.ReplaceAllString(strings.Join(lines, "\n"), "${1}xxxxx")
	return urlPattern.ReplaceAllString(text, "://$1")
}

// cutAtInvalidURL ends a line at its first error from url.Parse, whose cause can quote a part of the password. If the
// URL is valid, the error is about the document at that URL, and stays.
func cutAtInvalidURL(line string) string {
	for _, match := range parseErrorPattern.FindAllStringSubmatchIndex(line, -1) {
		quoted := line[match[2]:match[3]]
		hidesAnother := strings.Contains(quoted, "parse ") // the match has run into a later error
		if _, err := url.Parse(quoted); err != nil || hidesAnother {
			return line[:match[0]] + "parse" + invalidURL
		}
	}
	return line
}

// urlErrors returns each *url.Error in an error's tree.
//
//nolint:errorlint // errors.As would find only the first
func urlErrors(err error) (all []*url.Error) {
	if e, ok := err.(*url.Error); ok {
		all = append(all, e)
	}

	switch err := err.(type) {
	case interface{ Unwrap() error }:
		all = append(all, urlErrors(err.Unwrap())...)
	case interface{ Unwrap() []error }:
		for _, e := range err.Unwrap() {
			all = append(all, urlErrors(e)...)
		}
	}
	return all
}
