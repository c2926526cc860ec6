package exact

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
)

// span is the memory that a pointer, a slice or a map refers to. Go doesn't move memory on the heap.
type span struct{ start, end uintptr }

// spanOf returns the span of v, or false if v is no reference or refers to nothing.
func spanOf(t *typeInfo, v reflect.Value) (span, bool) {
	if !t.isReference() || v.IsNil() {
		return span{}, false
	}
	size := t.elem.typ.Size()
	switch t.kind {
	case reflect.Slice:
		size *= uintptr(v.Len())
	case reflect.Map:
		size = 1
	}
	return span{v.Pointer(), v.Pointer() + size}, size > 0
}

func rootSpan(value any) span {
	s, _ := spanOf(infoOf(reflect.TypeOf(value)), reflect.ValueOf(value))
	return s
}

// Shared is the memory to which a value has more than one reference.
type Shared map[span]bool

// find returns the span of v if it is shared.
func (shared Shared) find(t *typeInfo, v reflect.Value) (span, bool) {
	if len(shared) == 0 {
		return span{}, false
	}
	s, ok := spanOf(t, v)
	return s, ok && shared[s]
}

var errOverlap = errors.New("it refers to a part of another slice or struct, which a snapshot can't keep; store a copy or an index")

// FindShared finds the equal pointers, slices and maps in the exported fields of a value. It returns an error if two
// references overlap without being equal.
func FindShared(value any) (Shared, error) {
	eachSpan := func(f func(span) error) error {
		w := walker{referencesOnly: true, visit: func(_ *field, t *typeInfo, v reflect.Value) error {
			if s, ok := spanOf(t, v); ok {
				return f(s)
			}
			return nil
		}}
		return w.walk(value)
	}
	spans := []span{rootSpan(value)}
	if err := eachSpan(func(s span) error { spans = append(spans, s); return nil }); err != nil {
		return nil, err
	}
	slices.SortFunc(spans, func(a, b span) int { return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(b.end, a.end)) })
	shared := Shared{}
	for i, s := range spans[1:] {
		if previous := spans[i]; s == previous {
			shared[s] = true
		} else if s.start < previous.end {
			return nil, cmp.Or(eachSpan(func(other span) error { // finds the path
				if other == s {
					return errOverlap
				}
				return nil
			}), errOverlap)
		}
	}
	return shared, nil
}

// walker visits the exported parts of a value.
type walker struct {
	// visit gets each part, and the field if the part is one. An error ends the walk.
	visit          func(*field, *typeInfo, reflect.Value) error
	referencesOnly bool // leave out the parts that hold no pointer, slice or map

	entered map[span]bool
	depth   int
}

func (w *walker) walk(value any) error {
	w.entered = map[span]bool{rootSpan(value): true}
	t, v := root(value)
	return w.value(nil, t, v)
}

func (w *walker) leavesOut(t *typeInfo) bool { return w.referencesOnly && !t.references }

func (w *walker) value(f *field, t *typeInfo, v reflect.Value) error {
	if w.leavesOut(t) {
		return nil
	}
	if err := w.visit(f, t, v); err != nil || t.isBytes || t.elem != nil && w.leavesOut(t.elem) {
		return err
	}
	// Cycles must end, and a large value with many references to it must not be walked for each.
	// Remembering the others would only cost memory.
	const large = 16
	if s, ok := spanOf(t, v); ok && (t.recursive || t.kind != reflect.Pointer && v.Len() > large) {
		if w.entered[s] {
			return nil
		}
		w.entered[s] = true
	}
	if w.depth == maxDepth {
		return errTooDeep
	}
	w.depth++
	defer func() { w.depth-- }()
	switch t.kind {
	case reflect.Pointer:
		if !v.IsNil() {
			return w.value(nil, t.elem, v.Elem())
		}
	case reflect.Map:
		return t.eachEntry(v, func(_, value reflect.Value) error { return w.value(nil, t.elem, value) })
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if err := w.value(nil, t.elem, v.Index(i)); err != nil {
				return inElement(i, err)
			}
		}
	case reflect.Struct:
		for _, f := range t.declared {
			if f.hidden {
				continue
			}
			if err := w.value(f, f.typeInfo, f.of(v)); err != nil {
				return inField(f.name, err)
			}
		}
	}
	return nil
}
