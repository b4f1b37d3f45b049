package errtext

import (
	"errors"
	"io"
	"net/url"
	"strings"
	"testing"
)

// These URLs parse, but a stray or missing slash puts the password into their path, or a space seems to end them.
func TestURLsHidesAPasswordInThePath(t *testing.T) {
	for _, u := range []string{
		"https://me:/hidden@host/", "https://me:12/hidden@host/", "https://token/hidden@host/", "https:/me:hidden@host/",
		"https://host/?q=a b&token=hidden", "/path?token=hidden",
	} {
		if text := redactURLs(&url.Error{Op: "Get", URL: u, Err: io.EOF}).Error(); strings.Contains(text, "hidden") {
			t.Errorf("%s: got %s; want the error without the password", u, text)
		}
	}
}

func TestURLsInTheTextLackTheirSecrets(t *testing.T) {
	for text, want := range map[string]string{
		`Get "https://host/path?token=hidden": EOF`:      `Get "https://host/path": EOF`,
		"can't reach postgres://me:hid/den@db/web again": "can't reach postgres://db/web again",
		"postgres://me:hid?den@db/web?password=hidden":   "postgres://db/web",
		"https://host:8443?mail=me@home&token=hidden":    "https://host:8443",
		"postgres://me:hid@den?den@db/web":               "postgres://db/web",
		"postgres://me:2024#hidden@db/web":               "postgres://db/web",
		"postgres://me@corp:hid#den@db/web":              "postgres://db/web",
		"https://me:hidden@host/path?mail=me@home":       "https://host/path",
		`{"url":"https:\/\/me:hidden@host\/path"}`:       `{"url":"https://host"}`,
		"sqlserver://db;user=me;Password=hid@den;a=b":    "sqlserver://db;user=me;Password=xxxxx;a=b",
		"password=hidden host=db":                        "password=xxxxx host=db",
		"Server=db;PWD={hid;den}":                        "Server=db;PWD=xxxxx",
		"Server=db;PWD={hid;den...":                      "Server=db;PWD=xxxxx",
		"host=db password='hid den' user=me":             "host=db password=xxxxx user=me",
		"https://[::1]/path?mail=me@home&token=hidden":   "https://[::1]/path",
	} {
		if got := redactURLs(errors.New(text)).Error(); got != want {
			t.Errorf("got %s; want %s", got, want)
		}
	}
}

func TestErrorAboutADocumentKeepsItsCause(t *testing.T) {
	const (
		document = `can't parse "https://host/feed.xml": syntax error on line 3`
		invalid  = `parse "postgres://me:hidden": invalid port ":hidden" after host`
	)
	for text, want := range map[string]string{
		document:                   document,
		document + "; " + document: document + "; " + document,
		document + "; " + invalid:  document + "; parse" + invalidURL,
		document + "; " + document + ": " + invalid: document + "; " + document + ": parse" + invalidURL,
		invalid + "\n" + document:                   "parse" + invalidURL + "\n" + document,
		`parse "https://host/a" failed: ` + invalid: "parse" + invalidURL,
	} {
		if got := Redact(text); got != want {
			t.Errorf("got %s; want %s", got, want)
		}
	}
}

func TestTextOfAParseErrorLacksThePassword(t *testing.T) {
	for _, u := range []string{"postgres://me:hidden#x@db/web", "postgres://me:hidden/x@db/web", `postgres://me:"hidden@db`} {
		_, err := url.Parse(u)
		if text := Redact("opening: " + err.Error()); strings.Contains(text, "hidden") || !strings.HasPrefix(text, "opening: parse") {
			t.Errorf("%s: got %s; want the error without the password", u, text)
		}
	}
}
