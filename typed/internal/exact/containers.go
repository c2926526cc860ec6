package exact

import (
	"cmp"
	"container/heap"
	"fmt"
	"reflect"
)

// findContainer returns an error if t holds a container that no Equal or Hash method covers. Two such containers can
// have the same items in different memory, so a comparison can't tell whether a snapshot has lost data.
func (t *typeInfo) findContainer() error {
	type step struct {
		*typeInfo
		private bool
	}
	seen := map[step]bool{}
	refuse := func(path string, encoder *typeInfo) error {
		return fmt.Errorf("%s is a container whose snapshots can't be checked; give %v %s", path, encoder.typ, remedies)
	}
	// encoder is the nearest type that encodes itself. path ends at the first private field below it.
	var find func(p step, pkg string, encoder *typeInfo, path string, pathEnds bool) error
	find = func(p step, pkg string, encoder *typeInfo, path string, pathEnds bool) error {
		if p.typeInfo == nil || p.proves || p.isConcurrent() || seen[p] {
			return nil
		}
		if seen[p] = true; p.methods != nil && !pathEnds {
			encoder = p.typeInfo
		}
		if p.private && p.hasNodes() || p.looksLikeRingBuffer(pkg) {
			return refuse(path, encoder)
		}
		for _, f := range p.declared {
			inner := path
			if !pathEnds {
				inner += "." + f.name
			}
			if !f.proves && p.isReordered(f) {
				return refuse(inner, encoder)
			} else if err := find(step{f.typeInfo, p.private || f.private}, p.typ.PkgPath(), encoder, inner, pathEnds || f.private); err != nil {
				return err
			}
		}
		return cmp.Or(find(step{p.key, p.private}, pkg, encoder, path, pathEnds), find(step{p.elem, p.private}, pkg, encoder, path, pathEnds))
	}
	if t.hash != nil {
		return nil // see Rules.Compare
	}
	return find(step{typeInfo: t}, t.typ.PkgPath(), t, t.typ.String(), false)
}

// hasNodes reports whether equal values of t can differ in their pointers: t is a node of a tree or a list, an unsafe
// pointer, or a map with pointers as keys. A recursive type with only exported fields is plain data, unless it has two
// pointers to its own type, as a search tree does.
func (t *typeInfo) hasNodes() bool {
	links := t.countFields(func(f *field) bool { return f.kind == reflect.Pointer && f.elem.typ == t.typ })
	return t.cyclic && (!t.visible || links > 1) || t.kind == reflect.UnsafePointer || t.key != nil && t.key.kind == reflect.Pointer
}

// looksLikeRingBuffer reports whether t has an unexported buffer and a position, whose layout an encoding is unlikely
// to keep. That is so if t has nothing but a buffer and several positions, if the buffer holds interfaces, or if the
// package pkg can encode t only through its API.
func (t *typeInfo) looksLikeRingBuffer(pkg string) bool {
	positions := t.countFields(func(f *field) bool { return f.hidden && f.kind == reflect.Int })
	flags := t.countFields(func(f *field) bool { return f.kind == reflect.Bool })
	isBare := positions > 1 && len(t.declared) == 1+positions+flags
	isForeign := t.methods == nil && t.typ.PkgPath() != pkg && t.typ.PkgPath() != ""
	return positions > 0 && t.hasField(func(f *field) bool {
		isList := f.kind == reflect.Slice || f.kind == reflect.Array && !f.isBytes
		return f.hidden && isList && (isBare || isForeign || f.elem.kind == reflect.Interface)
	})
}

func (t *typeInfo) countFields(match func(*field) bool) (n int) {
	for _, f := range t.declared {
		if match(f) {
			n++
		}
	}
	return n
}

// isReordered reports whether a decoder usually rebuilds the field f of t in another order. That is so for an unexported
// heap, and for an unexported map of slices whose records another field holds too.
func (t *typeInfo) isReordered(f *field) bool {
	records := f.innermost()
	isHeap := f.target().kind == reflect.Slice && (Implements[heap.Interface](f.target().typ) || Implements[heap.Interface](t.typ))
	isIndex := f.kind == reflect.Map && f.elem.kind == reflect.Slice && records.kind == reflect.Struct && !records.known &&
		t.hasField(func(g *field) bool { return g != f && g.target().elem != nil && g.innermost().typ == records.typ })
	return f.hidden && (isHeap || isIndex)
}
