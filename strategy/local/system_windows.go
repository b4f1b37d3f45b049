package local

import (
	"os"

	"golang.org/x/sys/windows"
)

// tryLock locks f until it is closed or the process exits. It fails if any process,
// including this one, has locked the file already.
func tryLock(f *os.File) error {
	// A locked range can't be read, so lock one byte far beyond the content.
	at := windows.Overlapped{OffsetHigh: 1 << 30}
	err := windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, &at)
	return os.NewSyscallError("LockFileEx", err)
}

// checkPrivate only checks that path exists. Access is inherited from the directory
// that holds it.
func checkPrivate(path string) error {
	_, err := os.Stat(path)
	return err
}
