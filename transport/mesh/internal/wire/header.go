package wire

import "slices"

// A Header is the encoded headers of a message or a request: pairs of a name and a string. It is
// empty if there are none. It stays encoded until a handler needs it.
type Header string

// EncodeHeader encodes headers, sorted by key. It reports false unless each key has 1 to 255 bytes,
// and the result at most MaxHeader.
func EncodeHeader(values map[string]string) (h Header, ok bool) {
	b, keys := make([]byte, 0, 128), make([]string, 0, 4) // on the stack, unless they grow
	for key := range values {
		keys = append(keys, key)
	}
	slices.Sort(keys)

	for _, key := range keys {
		b = appendString(appendName(b, key), values[key])
		if key == "" || len(key) > MaxSubject || len(b) > MaxHeader {
			return "", false
		}
	}
	return Header(b), true
}

// Decode returns the headers, or nil if there are none.
func (h Header) Decode() map[string]string {
	if h == "" {
		return nil
	}
	return decodePairs([]byte(h))
}

func decodePairs(b []byte) map[string]string {
	values := map[string]string{}
	for d := (decoder{rest: b}); len(d.rest) > 0 && d.err == nil; {
		key := string(d.name())
		values[key] = d.string()
	}
	return values
}

// header reads the headers of a message, and checks their form.
func (d *decoder) header() Header {
	size := int(d.uint16())
	if size == 0 {
		return ""
	}

	d.check(size <= MaxHeader, "too many bytes of headers")
	b := d.bytes(size)
	for pairs := (decoder{rest: b}); len(pairs.rest) > 0 && d.err == nil; {
		key := pairs.name()
		pairs.bytes(int(pairs.uint16()))
		d.check(len(key) > 0 && pairs.err == nil, "a header without a key, or one that ends too early")
	}
	return Header(b)
}
