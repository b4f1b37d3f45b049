//go:build linux

package testnode

import (
	"context"
	"io"
	"os"
	"syscall"
)

// A fileLease is a lease whose store is the file at a path.
type fileLease string

func (path fileLease) Swap(_ context.Context, _, old, next string) (string, error) {
	file, err := os.OpenFile(string(path), os.O_RDWR, 0)
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }() // that releases the lock
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}

	stored, err := io.ReadAll(file)
	if err != nil || string(stored) != old {
		return string(stored), err
	}
	if _, err := file.WriteAt([]byte(next), 0); err != nil {
		return "", err
	}
	return next, file.Truncate(int64(len(next)))
}
