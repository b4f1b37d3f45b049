package testutil

import "unsafe"

// Lend calls f with a copy of s, and overwrites that copy afterward. Fiber does the same with the strings of a request.
func Lend(s string, f func(string)) {
	b := []byte(s)
	f(unsafe.String(unsafe.SliceData(b), len(b))) //nolint:gosec // breaking this rule is the point
	for i := range b {
		b[i] = '#'
	}
}
