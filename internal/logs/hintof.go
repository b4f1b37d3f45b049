package logs

import "errors"

// HintOf returns the hint of [WithHint] in err, or "". Unlike the rest of an error, a hint is this library's own text.
func HintOf(err error) string {
	if hinted, ok := errors.AsType[*hintedError](err); ok {
		return hinted.hint
	}
	return ""
}
