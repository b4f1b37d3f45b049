package plan

import (
	"cmp"
	"slices"
)

// A sortedMap is a map that iterates in key order, so that the same input always leads to the same decisions. The zero
// value is empty.
type sortedMap[K cmp.Ordered, V any] struct {
	byKey  map[K]*V
	keys   []K
	values []*V // the values, in the order of their keys
}

// get returns the value of a key, or nil.
func (m *sortedMap[K, V]) get(key K) *V { return m.byKey[key] }

// add adds a key that the map doesn't have.
func (m *sortedMap[K, V]) add(key K, value *V) {
	if m.byKey == nil {
		m.byKey = map[K]*V{}
	}
	m.byKey[key] = value

	i, _ := slices.BinarySearch(m.keys, key)
	m.keys = slices.Insert(m.keys, i, key)
	m.values = slices.Insert(m.values, i, value)
}

// deleteFunc deletes the values for which del returns true.
func (m *sortedMap[K, V]) deleteFunc(del func(*V) bool) {
	kept := 0
	for i, value := range m.values {
		if del(value) {
			delete(m.byKey, m.keys[i])
			continue
		}
		m.keys[kept], m.values[kept] = m.keys[i], value
		kept++
	}
	m.keys, m.values = m.keys[:kept], m.values[:kept]
}
