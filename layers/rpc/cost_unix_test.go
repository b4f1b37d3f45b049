//go:build unix

package rpc_test

import (
	"encoding/json"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// BenchmarkTypedCall compares a call with the work that package json does for its request.
func BenchmarkTypedCall(b *testing.B) {
	b.Run("plain", func(b *testing.B) { compareWithJSON(b, catalog("café")) })
	b.Run("U+FFFD", func(b *testing.B) { compareWithJSON(b, catalog("caf\ufffd")) })
	b.Run("HTML", func(b *testing.B) { compareWithJSON(b, markup()) })
}

func compareWithJSON[In any](b *testing.B, in In) {
	b.Helper()
	call := startMeasuring[In](b)
	testutil.CompareCPU(b, func() { call(in) }, func() { testutil.Must(b, json.Unmarshal(testutil.MustGet(json.Marshal(&in)), new(In))) })
	b.ReportMetric(float64(call(in)), "bytes/request")
}
