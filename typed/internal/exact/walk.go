package exact

import (
	"errors"
	"maps"
	"reflect"
	"sync"
	"time"
)

// part is a field or an element of a value, or what a pointer or an interface refers to.
type part struct {
	t     *typeInfo
	v     reflect.Value // addressable; for an entry of a map, a copy that is valid during the visit
	field *field
	key   reflect.Value // of a map
	index int           // in the slice or array, or in typeInfo.declared
}

// walk is the state of one pass over a value.
type walk struct {
	depth   int
	entered map[span]*typeInfo
	locked  map[uintptr]bool
	loaded  []any // results of load; their addresses must not be reused during the pass
}

// each calls visit for each field or element of v, which must be addressable. It returns the first error, annotated
// with its path within v. Unexported fields are visited only if hidden is true.
func (w *walk) each(t *typeInfo, v reflect.Value, hidden bool, visit func(part) error) error {
	if w.depth == maxDepth {
		return errTooDeep
	}
	w.depth++
	defer func() { w.depth-- }()
	switch {
	case t.kind == reflect.Struct:
		for i, f := range t.declared {
			var err error
			if p := (part{t: f.typeInfo, v: f.of(v), field: f, index: i}); !f.hidden {
				err = visit(p)
			} else if hidden {
				err = w.withLock(t, v, func() error { return visit(p) })
			}
			if err != nil {
				return inField(f.name, err)
			}
		}
	case t.kind == reflect.Slice || t.kind == reflect.Array:
		for i := range v.Len() {
			if err := visit(part{t: t.elem, v: v.Index(i), index: i}); err != nil {
				return inElement(i, err)
			}
		}
	case t.kind == reflect.Map && v.Len() > 0:
		p := part{t: t.elem, v: t.elem.zero(), key: t.key.zero()}
		for entry := v.MapRange(); entry.Next(); {
			p.key.SetIterKey(entry)
			p.v.SetIterValue(entry)
			if err := visit(p); err != nil {
				return inMap(err)
			}
		}
	case t.kind == reflect.Pointer && !v.IsNil():
		return visit(part{t: t.elem, v: v.Elem()})
	case t.kind == reflect.Interface && !v.IsNil():
		return visit(part{t: infoOf(v.Elem().Type()), v: addressable(v.Elem())})
	}
	return nil
}

// addressable returns v if it is addressable, or else a copy that is.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

// isConcurrent reports whether t is a sync.Map, an atomic.Pointer or an atomic.Value. Reflection can't reach the content
// of such a value; see walk.load.
func (t *typeInfo) isConcurrent() bool {
	return t.kind == reflect.Struct && t.recursive && (t.typ == reflect.TypeFor[sync.Map]() || t.typ.PkgPath() == "sync/atomic")
}

// load returns the content of a sync.Map, an atomic.Pointer or an atomic.Value.
func (w *walk) load(v reflect.Value) any {
	if m, ok := v.Addr().Interface().(*sync.Map); ok {
		w.loaded = append(w.loaded, maps.Collect(m.Range))
		return w.loaded[len(w.loaded)-1]
	}
	return v.Addr().MethodByName("Load").Call(nil)[0].Interface()
}

// withLock calls f while holding the mutex of the struct v, if it has one. The lock is needed because other goroutines
// may change the struct's unexported fields, for example to fill a cache. The application's lock order is unknown, so
// withLock gives up after about a second rather than risk a deadlock.
func (w *walk) withLock(t *typeInfo, v reflect.Value, f func() error) error {
	if t.mutex == nil || w.locked[t.mutex.of(v).UnsafeAddr()] {
		return f()
	}
	mutex := t.mutex.of(v)
	var tryLock func() bool
	var unlock func()
	switch m := mutex.Addr().Interface().(type) {
	case *sync.Mutex:
		tryLock, unlock = m.TryLock, m.Unlock
	case *sync.RWMutex:
		tryLock, unlock = m.TryRLock, m.RUnlock
	}
	for attempt := 0; !tryLock(); attempt++ {
		if time.Sleep(time.Millisecond); attempt == 1000 {
			return errors.New("the mutex beside this field stays locked")
		}
	}
	defer unlock()
	put(&w.locked, mutex.UnsafeAddr(), true)
	defer delete(w.locked, mutex.UnsafeAddr())
	return f()
}

// isNew reports whether the walk has yet to visit the contents of v. To save memory, it tracks only large slices and
// maps, and references of recursive types, which may form cycles. Anything else always counts as new.
func (w *walk) isNew(t *typeInfo, v reflect.Value) bool {
	const large = 16
	if s, ok := spanOf(t, v); ok && (t.recursive || t.kind != reflect.Pointer && !t.isBytes && v.Len() > large) {
		if first := w.entered[s]; first != nil {
			return first.typ != t.typ // a struct and its only field have the same span
		}
		put(&w.entered, s, t)
	}
	return true
}

// put sets (*m)[key] to value, allocating the map if it is nil.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// eachExported calls visit for value and, recursively, for its exported parts. It skips any part whose type is rejected
// by the wanted callback.
func eachExported(value any, wanted func(*typeInfo) bool, visit func(part) error) error {
	var w walk
	var step func(p part) error
	step = func(p part) error {
		if !wanted(p.t) {
			return nil
		}
		err := visit(p)
		if err != nil || p.t.isBytes || p.t.kind == reflect.Interface || p.t.elem != nil && !wanted(p.t.elem) || !w.isNew(p.t, p.v) {
			return err
		}
		return w.each(p.t, p.v, false, step)
	}
	w.isNew(infoOf(reflect.TypeOf(value)), reflect.ValueOf(value))
	t, v := root(value)
	return step(part{t: t, v: v})
}
