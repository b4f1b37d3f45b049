package jsontype

import "testing"

func FuzzExcerptRestoresTheShortText(f *testing.F) {
	f.Add(`{"A":1`, `,"x":{"A":"}"}`, `}`)
	f.Add("", "aab", "ab")
	f.Add("a", "b", "")
	f.Fuzz(func(t *testing.T, head, extra, tail string) {
		long, short := head+extra+tail, head+tail
		if got := FindExcerpt(long, short).Cut(long); got != short {
			t.Errorf("got %q from %q; want %q", got, long, short)
		}
		if x := FindExcerpt(short, long); x != nil && extra != "" {
			t.Errorf("found %q in %q", long, short)
		}
	})
}
