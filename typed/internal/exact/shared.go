package exact

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
)

// span is the memory that a pointer, a slice or a map refers to. Go doesn't move memory on the heap.
type span struct{ start, end uintptr }

func byStart(a, b span) int { return cmp.Compare(a.start, b.start) }

// spanOf returns the memory that v refers to, or false if v is no pointer, slice or map, or refers to nothing.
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

// region is a range of memory that is shared by several references within one value.
type region struct {
	span
	limit    uintptr   // the end of the largest capacity
	first    *typeInfo // the type of one reference
	hasParts bool      // the references differ, and each covers some elements of one array
}

// Shared maps each aliased pointer, slice or map to the memory region that it shares with others.
type Shared map[span]*region

func (shared Shared) find(t *typeInfo, v reflect.Value) (*region, bool) {
	if len(shared) == 0 {
		return nil, false
	}
	s, _ := spanOf(t, v)
	r, ok := shared[s]
	return r, ok
}

// within reports whether any field or element of v refers to memory that is recorded as shared.
func (shared Shared) within(t *typeInfo, v reflect.Value) bool {
	if len(shared) == 0 || !t.references {
		return false
	}
	own, _ := spanOf(t, v)
	return eachReference(v.Addr().Interface(), func(_ *typeInfo, _ reflect.Value, s span) error {
		if s != own && shared[s] != nil {
			return ErrUnshared
		}
		return nil
	}) != nil
}

// eachReference calls f for the pointers, slices and maps in the exported parts of a value.
func eachReference(value any, f func(*typeInfo, reflect.Value, span) error) error {
	return eachExported(value, func(t *typeInfo) bool { return t.references }, func(p part) error {
		if s, ok := spanOf(p.t, p.v); ok {
			return f(p.t, p.v, s)
		}
		return nil
	})
}

var errOverlap = errors.New("a pointer or slice refers to a field of another value, which a snapshot can't keep; store a copy or a key")

// FindShared finds the pointers, slices and maps of a value that share memory. It returns
// an error if their element types differ, as with pointers to a struct and to one of its fields.
func FindShared(value any) (Shared, error) {
	spans := []span{rootSpan(value)}
	if err := eachReference(value, func(_ *typeInfo, _ reflect.Value, s span) error { spans = append(spans, s); return nil }); err != nil {
		return nil, err
	}
	slices.SortFunc(spans, byStart)
	shared := Shared{}
	for len(spans) > 0 {
		whole, n := spans[0], 1
		for ; n < len(spans) && spans[n].start < whole.end; n++ {
			whole.end = max(whole.end, spans[n].end)
		}
		if n > 1 {
			r := &region{span: whole, limit: whole.end}
			for _, s := range spans[:n] {
				shared[s] = r
			}
		}
		spans = spans[n:]
	}
	if len(shared) == 0 {
		return shared, nil
	}
	if r := shared[rootSpan(value)]; r != nil {
		r.first = infoOf(reflect.TypeOf(value))
	}
	err := eachReference(value, func(t *typeInfo, v reflect.Value, s span) error {
		if r := shared[s]; r != nil {
			if r.first = cmp.Or(r.first, t); r.first.elem.typ != t.elem.typ {
				return errOverlap
			}
			if t.kind == reflect.Slice {
				r.limit = max(r.limit, s.start+uintptr(v.Cap())*t.elem.typ.Size())
			}
			r.hasParts = r.hasParts || s != r.span || t.kind != r.first.kind
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return shared, nil
}
