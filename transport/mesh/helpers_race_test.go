//go:build race

package mesh

// rounds returns the number of iterations for a randomized test. It is less than n, because the
// race detector makes them slow.
func rounds(n int) int { return max(1, n/3) }
