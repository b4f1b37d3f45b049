// Package testutil has the small helpers that the tests of several packages need. A helper that knows about clusters,
// meshes or maps doesn't belong here, so that every package of the library can import this one in its tests.
package testutil

import (
	"bytes"
	"context"
	"errors"
	"regexp"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// Must ends the test if err isn't nil.
func Must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// MustGet returns v, as in MustGet(os.ReadFile(path)). It panics if err isn't nil, because Go allows no further
// argument, such as the test, beside a call with two results.
func MustGet[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// WantError fails the test unless err is or wraps want.
func WantError(tb testing.TB, err, want error) {
	tb.Helper()
	if !errors.Is(err, want) {
		tb.Errorf("got the error %v, want %v", err, want)
	}
}

// WantErrorText fails the test unless there is an error, and its message [Has] want.
func WantErrorText(tb testing.TB, err error, want string) {
	tb.Helper()
	if err == nil || !Has(err.Error(), want) {
		tb.Errorf("got the error %v, want %q", err, want)
	}
}

// Within returns a context that ends after d, or with the test.
func Within(tb testing.TB, d time.Duration) context.Context {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), d)
	tb.Cleanup(cancel)
	return ctx
}

// Eventually polls until check returns nil. After the timeout, it ends the test with the last error.
func Eventually(tb testing.TB, timeout time.Duration, check func() error) {
	tb.Helper()
	for began := time.Now(); ; {
		asked := time.Now()
		err := check()
		if err == nil {
			return
		}
		if time.Since(began) > timeout {
			tb.Fatalf("after %s: %v", timeout, err)
		}

		// A costly check, such as one that starts a command, must leave the CPUs to what it waits for.
		time.Sleep(10*time.Millisecond + min(4*time.Since(asked), 200*time.Millisecond))
	}
}

// Await is [Eventually] for a condition that has no error to show.
func Await(tb testing.TB, timeout time.Duration, what string, met func() bool) {
	tb.Helper()
	Eventually(tb, timeout, func() error {
		if !met() {
			return errors.New("still waiting: " + what)
		}
		return nil
	})
}

// LiveHeap returns the bytes of all reachable objects.
func LiveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // a sync.Pool survives one collection
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// Goroutines counts the goroutines in the caller's synctest bubble, once they are all blocked. Unlike
// runtime.NumGoroutine, it leaves out other tests' goroutines and those that have just ended.
func Goroutines() int {
	synctest.Wait()
	stacks := make([]byte, 1<<20)
	n := runtime.Stack(stacks, true)
	for n == len(stacks) {
		stacks = make([]byte, 2*n)
		n = runtime.Stack(stacks, true)
	}

	// The caller comes first, under a heading such as "goroutine 7 [running, synctest bubble 3]:".
	bubble := regexp.MustCompile(`synctest bubble \d+\]:`).Find(stacks[:n])
	if bubble == nil {
		panic("testutil: the stack traces don't name the bubble")
	}
	return bytes.Count(stacks[:n], bubble)
}
