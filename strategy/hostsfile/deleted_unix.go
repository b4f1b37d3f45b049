//go:build unix

package hostsfile

import (
	"io/fs"
	"syscall"
)

// isDeleted reports whether the file has been removed from all directories.
func isDeleted(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 0
}
