package engine

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestSortedIndexes checks that the order is the same as when everything is sorted,
// after any additions and removals.
func TestSortedIndexes(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 0))
	keys := rnd.Perm(3000)
	compare := func(a, b int32) int { return cmp.Compare(keys[a], keys[b]) }
	var o sortedIndexes
	var all []int32
	for next := int32(0); int(next) < len(keys)-300; {
		for range []int{0, 1, 3, 300}[rnd.IntN(4)] {
			o.add(next)
			all = append(all, next)
			next++
		}
		if rnd.IntN(3) == 0 {
			n := next - int32(rnd.IntN(20))
			o.truncate(n)
			all = slices.DeleteFunc(all, func(i int32) bool { return i >= n })
		}
		if rnd.IntN(2) == 0 {
			o.sort(compare)
			slices.SortFunc(all, compare)
			if !slices.Equal(o.indexes, all) {
				t.Fatalf("after %d indexes, order %v, want %v", next, o.indexes, all)
			}
		}
	}
	o.reset()
	o.add(2)
	if o.sort(compare); !slices.Equal(o.indexes, []int32{2}) {
		t.Errorf("order after a reset: %v", o.indexes)
	}
}

// TestSortedIndexesAddsOneCheaply checks that adding indexes one by one does not
// sort the existing ones again.
func TestSortedIndexesAddsOneCheaply(t *testing.T) {
	rnd := rand.New(rand.NewPCG(4, 0))
	const many = 5000
	keys := rnd.Perm(many)
	var o sortedIndexes
	compared := 0
	for i := range int32(many) {
		o.add(i)
		o.sort(func(a, b int32) int { compared++; return cmp.Compare(keys[a], keys[b]) })
	}
	if compared > 20*many {
		t.Errorf("%d comparisons for %d indexes added one by one", compared, many)
	}
}
