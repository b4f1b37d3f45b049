package linkapi

// A fingerprint ([Link.Service]) tells services apart that have the same secret and cluster name. It has two parts. The
// upper 48 bits cover the program and the settings of built-in strategies, which survive a restart. The rest covers
// texts that may contain a token, and so may change. That part is too short to confirm a guessed password.

// VolatileBits selects the part of a fingerprint that may change with a token.
const VolatileBits uint64 = 1<<16 - 1

// SameService reports whether got may be the fingerprint want. A part that either of them lacks matches anything.
func SameService(want, got uint64) bool {
	matches := func(bits uint64) bool { return want&bits == 0 || got&bits == 0 || want&bits == got&bits }
	return matches(^VolatileBits) && matches(VolatileBits)
}
