//go:build !race

package mesh

// rounds returns the number of iterations for a randomized test.
func rounds(n int) int { return n }
