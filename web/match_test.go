package web

import (
	"net/http"
	"net/http/httptest"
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
