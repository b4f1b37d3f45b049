//go:build !race

package mesh

// rounds returns the number of iterations for a randomised test.
func rounds(n int) int { return n }
