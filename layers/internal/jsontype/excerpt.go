package jsontype

import (
	"encoding/binary"
	"slices"
	"strings"
)

// An Excerpt says how to cut a short text out of a long one. It lets a value remember this release's JSON, which its next
// change needs, in about two bytes for each unknown field. It has pairs of varints: the bytes to take, and those to skip.
type Excerpt []byte

// FindExcerpt returns nil if it takes more than deletions to turn long into short.
func FindExcerpt(long, short string) Excerpt {
	var x Excerpt
	for short != "" {
		take, skip := 0, 0
		for limit := min(len(long), len(short)); take < limit && long[take] == short[take]; {
			take++
		}
		if short = short[take:]; short != "" {
			if skip = strings.IndexByte(long[take:], short[0]); skip < 0 {
				return nil
			}
		}
		long, x = long[take+skip:], binary.AppendUvarint(binary.AppendUvarint(x, uint64(take)), uint64(skip))
	}
	return slices.Clone(x) // without spare capacity
}

// Cut returns the short text, given the long one.
func (x Excerpt) Cut(long string) string {
	next := func() uint64 {
		n, size := binary.Uvarint(x)
		x = x[size:]
		return n
	}

	var short strings.Builder
	short.Grow(len(long))
	for len(x) > 0 {
		take, skip := next(), next()
		short.WriteString(long[:take])
		long = long[take+skip:]
	}
	return short.String()
}
