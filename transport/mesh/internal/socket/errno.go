package socket

import (
	"errors"
	"syscall"
)

// Is is [errors.Is] for the error numbers of sockets. Windows has its own, which those of package syscall don't
// match. No other system uses numbers that large, so this needs no build tag.
func Is(err error, errno syscall.Errno) bool {
	winsock, known := map[syscall.Errno]syscall.Errno{
		syscall.EACCES:       10013,
		syscall.EADDRINUSE:   10048,
		syscall.ENETUNREACH:  10051,
		syscall.ECONNRESET:   10054,
		syscall.ECONNREFUSED: 10061,
		syscall.EHOSTDOWN:    10064,
		syscall.EHOSTUNREACH: 10065,
	}[errno]
	return errors.Is(err, errno) || known && errors.Is(err, winsock)
}
