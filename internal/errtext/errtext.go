// Package errtext reads and replaces the texts of errors. It makes those of user code safe to show.
package errtext

import (
	"errors"
	"fmt"
)

// Safe returns err, or a replacement if its methods panic, as those of a nil pointer often do. It also removes
// the secrets of URLs from the text; see [redactURLs].
func Safe(err error) (safe error) {
	if err == nil {
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			safe = fmt.Errorf("an error of type %T can't be read; it may be or wrap a nil pointer: %v", err, p)
		}
	}()

	_ = errors.Is(err, errors.New(err.Error())) // calls Error, and every Is and Unwrap
	return redactURLs(err)
}

// Of returns the text of an error, or "" for nil.
func Of(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Reword returns an error that wraps err, but has another text.
func Reword(err error, text string) error { return &rewordedError{err, text} }

type rewordedError struct {
	err  error
	text string
}

func (e *rewordedError) Error() string { return e.text }
func (e *rewordedError) Unwrap() error { return e.err }
