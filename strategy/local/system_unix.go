//go:build unix

package local

import (
	"fmt"
	"os"
	"syscall"
)

// tryLock locks f until it is closed or the process exits. It fails if any process,
// including this one, has locked the file already.
func tryLock(f *os.File) error {
	return os.NewSyscallError("flock", syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB))
}

// checkPrivate returns an error unless path is a directory that only this user can
// access.
func checkPrivate(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	switch {
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory; remove it, or set Dir", path)
	case ok && int(stat.Uid) != os.Geteuid():
		return fmt.Errorf("%s belongs to user %d, not to this one (%d); set another Dir", path, stat.Uid, os.Geteuid())
	case info.Mode().Perm()&0o077 != 0:
		return fmt.Errorf("%s has mode %04o, which lets other users in; want 0700", path, info.Mode().Perm())
	}
	return nil
}
