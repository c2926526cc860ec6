package exact

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"sort"
)

// ErrUnshared means that two references share memory in the original value, but not in its copy. An Equal or Hash
// method can't detect this.
var ErrUnshared = errors.New("the copy no longer shares this memory with another field; " +
	"store a clone or a key, or tag an index `typed:\"derived\"`")

// link maps a range of memory in a value to the same range in the value's copy, which begins at start+distance.
type link struct {
	span
	distance uintptr
	order    int
}

// links checks that pointers, slices and maps that share memory in a value also share it in the value's copy. In each
// array, index 0 is for the original and index 1 for the copy.
type links struct {
	compared [2][]link
	scanned  [2]map[span]int // the private references, each with the number of the last scan that has met it
	scans    int
}

func (l *links) add(s span, copied uintptr) {
	l.compared[0] = append(l.compared[0], link{s, copied - s.start, len(l.compared[0])})
}

// sort sorts and merges the recorded memory ranges once all have been added. It reports whether the copy preserves
// aliasing: ranges that overlap in the original must overlap identically in the copy.
func (l *links) sort() (ok bool) {
	l.compared[0], ok = merge(l.compared[0])
	return ok
}

// merge sorts memory ranges and joins those that overlap. The ok result reports whether the copy preserves the
// overlaps, meaning that overlapping ranges have all moved by the same offset.
func merge(all []link) (merged []link, ok bool) {
	slices.SortFunc(all, func(a, b link) int { return cmp.Or(byStart(a.span, b.span), a.order-b.order) })
	merged, ok = all[:1], true
	for _, x := range all[1:] {
		if last := &merged[len(merged)-1]; x.start < last.end {
			last.end, ok = max(last.end, x.end), ok && x.distance == last.distance
		} else {
			merged = append(merged, x)
		}
	}
	return merged, ok
}

// find returns the recorded memory range that overlaps s, or nil. side is 0 for the original value, and 1 for its copy.
func (l *links) find(side int, s span) *link {
	all := l.compared[side]
	if i := sort.Search(len(all), func(i int) bool { return all[i].end > s.start }); i < len(all) && all[i].start < s.end {
		return &all[i]
	}
	return nil
}

// keeps reports whether a deep copy preserves aliasing for one reference, which points to s in the original and to the
// given address in the copy. All references to s must map to the same address.
func (l *links) keeps(s span, copied uintptr) bool {
	x := l.find(0, s)
	return x == nil || x.distance == copied-s.start
}

// isRecord reports whether a map or pointer of type t inside a container may hold application data, which other fields
// may share. It returns false for a container's internals, such as tree nodes or the digits of a decimal.
func (t *typeInfo) isRecord() bool {
	return t.kind == reflect.Map || t.kind == reflect.Pointer && (!t.elem.known && !t.elem.recursive && !t.elem.isBytes ||
		slices.ContainsFunc(t.elem.declared, func(f *field) bool { return !f.hidden }))
}

// census counts the aliased and unaliased references within an unexported field, for one pointer, slice or map type.
type census struct {
	own      int // memory that no other field has referred to
	outside  int // memory that another field refers to
	repeated int // further references to either
}

// comparePrivate returns ErrUnshared if the unexported field a refers to shared values, but its copy b has separate
// copies of them. a and b may be trees of different shapes, so their references are counted, not matched one by one.
func (l *links) comparePrivate(w *walk, t *typeInfo, a, b reflect.Value) error {
	if l.scans++; l.scans == 1 {
		for _, x := range l.compared[0] {
			l.compared[1] = append(l.compared[1], link{span: span{x.start + x.distance, x.end + x.distance}})
		}
		l.compared[1], _ = merge(l.compared[1])
	}
	if isEmpty(b) || t.kind == reflect.Pointer && !t.recursive && a.Pointer() == b.Pointer() {
		return nil // a cache that is not built yet, or a constant
	}
	original, originalErr := l.scan(w, 0, t, a)
	copied, copiedErr := l.scan(w, 1, t, b)
	for typ, y := range copied {
		if x := original[typ]; y.own > 0 && y.outside < x.outside || y.own > x.own && y.repeated < x.repeated {
			return ErrUnshared
		}
	}
	return cmp.Or(originalErr, copiedErr)
}

// scan counts the references in v, grouped by type.
func (l *links) scan(w *walk, side int, t *typeInfo, v reflect.Value) (counts map[reflect.Type]census, err error) {
	todo, limit := []part{{t: t, v: v}}, w.depth+1000
	var visit func(p part) error
	visit = func(p part) error {
		if s, ok := spanOf(p.t, p.v); ok {
			n, last, compared, isRecord := counts[p.t.typ], l.scanned[side][s], l.find(side, s) != nil, p.t.isRecord()
			switch {
			case last == 0 && !compared:
				n.own++
			case last != l.scans && (compared || isRecord):
				n.outside++
			case isRecord:
				n.repeated++
			}
			if put(&counts, p.t.typ, n); compared || isRecord || p.t.recursive {
				put(&l.scanned[side], s, l.scans)
			}
			if last != 0 || compared || !p.t.elem.references && !p.t.recursive {
				return nil
			} else if p.t.kind == reflect.Pointer && w.depth > limit { // a long list would overflow the stack
				todo = append(todo, part{t: p.t.elem, v: p.v.Elem()})
				return nil
			}
		} else if !p.t.references && !p.t.recursive {
			return nil
		} else if p.t.isConcurrent() {
			t, v := root(new(w.load(p.v)))
			todo = append(todo, part{t: t, v: v})
			return nil
		}
		return w.each(p.t, p.v, true, visit)
	}
	for i := 0; i < len(todo) && err == nil; i++ {
		err = visit(todo[i])
	}
	return counts, err
}
