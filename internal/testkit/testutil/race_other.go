//go:build !race || !unix

package testutil

const raceDetector = false

func skipExitSleep() {}
