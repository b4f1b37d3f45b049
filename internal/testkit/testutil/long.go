package testutil

import (
	"os"
	"testing"
)

// These switches keep a plain "go test ./..." quick. Any value but the empty one turns a switch on.

// Long reports whether the tests that need much CPU time run, as in ".ci/run".
func Long() bool { return os.Getenv("CLUSTER_LONG") != "" || Full() }

// Full reports whether tests take their long form, as in ".ci/run full".
func Full() bool { return os.Getenv("CLUSTER_FULL") != "" }

// Nightly reports whether tests take their longest form, as in ".ci/run nightly".
func Nightly() bool { return os.Getenv("CLUSTER_NIGHTLY") != "" }

// Wrap reports whether topologies on the mesh get a pass-through Connect, as in ".ci/run wrapped".
func Wrap() bool { return os.Getenv("CLUSTER_WRAP") != "" }

// SkipUnlessLong skips a test unless [Long] is true.
func SkipUnlessLong(tb testing.TB) {
	tb.Helper()
	if !Long() {
		tb.Skip("this test is long; set CLUSTER_LONG=1 to run it")
	}
}

// SkipUnlessFull skips a test unless [Full] is true.
func SkipUnlessFull(tb testing.TB) {
	tb.Helper()
	if !Full() {
		tb.Skip("this test is very long; set CLUSTER_FULL=1 to run it")
	}
}

// Scale chooses the size of a test. It returns inFull if [Full] is true.
func Scale[T any](usually, inFull T) T {
	if Full() {
		return inFull
	}
	return usually
}

// Repeat is like [Scale] for a number of repetitions or a duration that would take minutes in the full run. It returns
// nightly if both [Full] and [Nightly] are true.
func Repeat[T any](usually, inFull, nightly T) T {
	if Full() && Nightly() {
		return nightly
	}
	return Scale(usually, inFull)
}
