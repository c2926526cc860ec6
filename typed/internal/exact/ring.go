package exact

import (
	"cmp"
	"reflect"
)

// window is the part of a ring buffer that is in use.
type window struct {
	buffer   reflect.Value
	start, n int
}

// slot returns the index in the buffer of the item at position i.
func (w window) slot(i int) int {
	size := max(w.buffer.Len(), 1)
	return ((w.start+i)%size + size) % size
}

func integer(v reflect.Value) int { return int(v.Convert(reflect.TypeFor[int]()).Int()) }

// ringFields are the fields of a ring buffer. Each may be nil.
type ringFields struct{ buffer, head, tail, count, full *field }

// findRing sets the ringFields of t, if t has one unexported slice or array, and a position in it.
func (t *typeInfo) findRing() {
	var r ringFields
	for _, f := range t.declared {
		switch {
		case !f.hidden:
		case f.kind == reflect.Slice || f.kind == reflect.Array:
			if r.buffer != nil {
				return
			}
			r.buffer = f
		case f.kind == reflect.Bool && fullName.MatchString(f.name):
			r.full = f
		case f.kind < reflect.Int || f.kind > reflect.Uintptr:
		case headName.MatchString(f.name):
			r.head = f
		case tailName.MatchString(f.name):
			r.tail = f
		case countName.MatchString(f.name), r.count == nil && f.name == "size":
			r.count = f
		}
	}
	if r.buffer != nil && cmp.Or(r.head, r.tail, r.count) != nil {
		t.ringFields = r
	}
}

// windowOf returns the window of the struct v into its buffer, or false if its positions contradict each other.
func (t *typeInfo) windowOf(v reflect.Value) (w window, ok bool) {
	w.buffer = t.buffer.of(v)
	size, end := w.buffer.Len(), w.buffer.Len()
	if t.head != nil {
		w.start = integer(t.head.of(v))
	}
	if t.tail != nil {
		end = integer(t.tail.of(v))
	}
	if w.n = end - w.start; t.count != nil {
		w.n = integer(t.count.of(v))
	} else if t.full != nil && t.full.of(v).Bool() {
		w.n = size
	} else if w.n < 0 {
		w.n += size
	}
	if t.head == nil && t.tail != nil {
		w.start = end - w.n
	}
	return w, w.n >= 0 && w.n <= size && max(w.start, end) <= size && (t.tail == nil || w.slot(w.n) == w.slot(end-w.start))
}

// ring compares the items in the ring buffers a and b. It returns false if their windows
// differ in length, or if the copy has items outside its window.
func (c *comparer) ring(t *typeInfo, a, b reflect.Value) (ok bool, err error) {
	var items [2][]item
	x, okA := t.windowOf(a)
	y, okB := t.windowOf(b)
	if !okA || !okB || x.n != y.n {
		return false, nil
	} else if x.n == 0 && t.head == nil && t.tail == nil {
		return false, nil // the count may be unrelated to a slice that the encoding has omitted
	}
	for i := y.n; i < y.buffer.Len(); i++ {
		if !y.buffer.Index(y.slot(i)).IsZero() {
			return false, nil
		}
	}
	for side, w := range []window{x, y} {
		for i := range w.n {
			items[side] = append(items[side], item{t: t.buffer.elem, v: w.buffer.Index(w.slot(i))})
		}
	}
	return true, c.sameItems(items[0], items[1], nil, false)
}
