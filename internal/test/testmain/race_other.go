//go:build !race || !unix

package testmain

func skipExitSleep() {}
