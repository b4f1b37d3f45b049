package topics

import "testing"

func TestSizeOfAPublicationIsFixed(t *testing.T) {
	if MaxData != 1<<20 {
		t.Errorf("a publication may have %d bytes; earlier releases allow 1 MiB", MaxData)
	}
}
