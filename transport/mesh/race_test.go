//go:build race

package mesh

const raceEnabled = true

// rounds is how often a test whose code runs on one goroutine is to repeat what it does
// at random, if n times are thorough. The race detector has nothing to find there.
func rounds(n int) int { return max(1, n/3) }
