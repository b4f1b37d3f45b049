package web

import (
	"bufio"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

func TestSpellingsOfAPath(t *testing.T) {
	var m matcher
	var seen string
	id := func(r *http.Request) string {
		seen = r.URL.RequestURI()
		return r.PathValue("id")
	}
	for _, pattern := range []string{"/rooms/{id}/", "/cache/{id...}", "GET /users/{id}", "/%3Aodd/{id}"} {
		if err := m.add(Route{Pattern: pattern, Key: id}); err != nil {
			t.Fatal(err)
		}
	}

	for path, want := range map[string]string{
		"/rooms/1/":             "1",
		"/rooms/1":              "1",
		"/rooms/1?a=b":          "1",
		"/rooms/1//log":         "1",
		"//rooms/1":             "1",
		"/rooms//1/log":         "1",
		"/other/../rooms/1/":    "1",
		"/rooms/a%2Fb/":         "a/b",
		"/rooms/.hidden":        ".hidden",
		"/cache/https://a/../b": "https://a/../b",
		"/cache///a//":          "//a//",
		"//cache/a/":            "a/",
		"/users//1":             "1",
		"/:odd/1":               "1",
		"/users/1/":             "",
		"/rooms":                "",
		"//":                    "",
		"*":                     "",
	} {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		if got := m.match(r).key.name; got != want {
			t.Errorf("%s has the key %q; want %q", path, got, want)
		}
		if r.URL.RequestURI() != path || want != "" && seen != path {
			t.Errorf("%s: Key saw %s, and the handler would see %s", path, seen, r.URL)
		}
	}
}

// A request that a ServeMux serves gets the same route and key. If the ServeMux redirects first, the route may differ
// on purpose, but there must be one.
func FuzzMatch(f *testing.F) {
	const patterns = "/rooms/{id}/,/rooms/{id}/{$},/cache/{url...},GET /users/{id},b/users/{id},/.well-known/{a}"
	for _, target := range []string{
		"/rooms/1/log", "/rooms/a%2Fb/", "/rooms/.a%2Fb/", "/cache/a/%2F%2E", "/users/%2541?a", "http://b:80/users/1",
		"/.well-known/a|b", "/users/1/", "/rooms/1", "/a/..//users/1", "*",
	} {
		f.Add(patterns, "GET "+target)
		f.Add(patterns, "PUT "+target)
	}

	wildcard := regexp.MustCompile(`\{([^.}]+)`)
	keyOf := func(r *http.Request) string {
		key := r.Pattern + " " + r.URL.String()
		for _, name := range wildcard.FindAllStringSubmatch(r.Pattern, -1) {
			key += "\n" + r.PathValue(name[1])
		}
		return key
	}
	f.Fuzz(func(t *testing.T, patterns, line string) {
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(line + " HTTP/1.1\r\nHost: a\r\n\r\n")))
		if err != nil || r.Method == http.MethodConnect {
			return
		}

		var m matcher
		var mux http.ServeMux
		var want key
		for pattern := range strings.SplitSeq(patterns, ",") {
			if m.add(Route{Pattern: pattern, Key: keyOf, Role: pattern}) == nil {
				mux.HandleFunc(pattern, func(_ http.ResponseWriter, r *http.Request) { want = key{keyOf(r), pattern} })
			}
		}

		got, answer := m.match(r).key, httptest.NewRecorder()
		mux.ServeHTTP(answer, r)
		if redirected := answer.Code/100 == 3; !redirected && got != want {
			t.Errorf("got %q; want %q", got, want)
		}
		next, err := answer.Result().Location()
		if err == nil && !strings.Contains(r.URL.EscapedPath(), "%") { // a redirect may escape the path again
			r.URL = next
			if mux.ServeHTTP(answer, r); want.name != "" && got.name == "" {
				t.Errorf("got no route; want one, because %s matches %q", next, want.role)
			}
		}
	})
}
