package mvcc

import "testing"

func TestChangeCacheIsBoundedAndOnlyFilledForAReader(t *testing.T) {
	var c ChangeCache
	revision, value := int64(1), make([]byte, 1<<20)
	add := func(n int) {
		for range n {
			revision++
			c.Add([]Change{{Key: []byte("k"), Value: value, Revision: Revision{Main: revision}, Meta: Meta{Create: 2, Version: 1}}})
		}
	}
	expect := func(blocks int) {
		t.Helper()
		if len(c.blocks) != blocks || c.bytes>>20 != blocks {
			t.Fatalf("%d blocks with %d bytes, want %d blocks of 1 MiB", len(c.blocks), c.bytes, blocks)
		}
	}
	add(1)
	expect(0)
	c.Read(revision)
	add(60)
	expect(47)
	r := c.Read(revision)
	if first, _ := r.SkipTo(2); first != 3 {
		t.Errorf("the first cached revision is %d, want 3", first)
	}
	if cached, ok := r.SkipTo(50); ok {
		t.Errorf("revision %d is cached, although it does not fit", cached)
	}
	c.Shipped(42)
	add(1)
	expect(8)
	c.Shipped(revision) // by another member
	add(1)
	expect(0)
}
