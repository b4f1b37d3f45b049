package linkapi

import "errors"

// ErrStranger means that the other end of a failed dial speaks another protocol, such as HTTP.
var ErrStranger = errors.New("transport: the port speaks another protocol")

// MarkStranger returns an error that has the text of err, and wraps err, [ErrStranger] and [ErrBackOff].
func MarkStranger(err error) error { return WithBackOff(markedError{err, ErrStranger}) }
