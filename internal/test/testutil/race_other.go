//go:build !race || !unix

package testutil

func skipExitSleep() {}
