package async

import "errors"

// A stuckError reports user code that hasn't returned.
type stuckError struct{ error }

func (e stuckError) Unwrap() error { return e.error }

// MarkStuck returns err, with the same text, marked as reporting user code that hasn't returned.
func MarkStuck(err error) error { return stuckError{err} }

// IsStuck reports whether err wraps a result of [MarkStuck].
func IsStuck(err error) bool { return errors.As(err, new(stuckError)) }
