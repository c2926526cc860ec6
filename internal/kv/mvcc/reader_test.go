package mvcc

import "testing"

// TestLargeBuffersAreDropped checks that the memory of one large key is not kept.
func TestLargeBuffersAreDropped(t *testing.T) {
	for _, size := range []int{maxBuffers, maxBuffers + 1} {
		b := Buffers{lower: make([]byte, 0, size)}
		b.Trim()
		if kept := b.lower != nil; kept != (size <= maxBuffers) {
			t.Errorf("%d bytes: kept %v", size, kept)
		}
	}
}
