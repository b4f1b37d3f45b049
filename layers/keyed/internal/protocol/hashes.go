package protocol

// keyHashes stores the hash of each key that this node holds. After an outage, every member asks which keys those are.
// To read these hashes is far faster than to hash all keys again for each member.
//
// A hash stays in its slot, so a list can be made in pieces while the directory changes.
type keyHashes struct {
	slots   []uint64 // each holds a key's hash, or zero if it is free
	free    []int32  // the indexes of the free slots
	hadZero bool     // some key has had the hash zero, which otherwise marks an unused element of slots
}

func (h *keyHashes) add(hash uint64) (slot int32) {
	h.hadZero = h.hadZero || hash == 0
	if last := len(h.free) - 1; last >= 0 {
		slot, h.free = h.free[last], h.free[:last]
		h.slots[slot] = hash
		return slot
	}

	h.slots = append(h.slots, hash)
	return int32(len(h.slots) - 1)
}

func (h *keyHashes) remove(slot int32) { h.slots[slot], h.free = 0, append(h.free, slot) }
