//go:build !race

package mesh

const raceEnabled = false

// rounds is how often a test is to repeat what it does at random.
func rounds(n int) int { return n }
