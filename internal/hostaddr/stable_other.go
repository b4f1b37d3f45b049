//go:build !linux

package hostaddr

import "syscall"

// PreferStable does nothing on this system.
func PreferStable(_, _ string, _ syscall.RawConn) error { return nil }
