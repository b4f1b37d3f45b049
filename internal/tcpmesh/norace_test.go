//go:build !race

package tcpmesh

// rounds returns the number of iterations for a randomised test.
func rounds(n int) int { return n }
