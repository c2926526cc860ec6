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
		if p.private && p.hasNodes() || p.hasSpareSlots(pkg) {
			return refuse(path, encoder)
		}
		for _, f := range p.declared {
			inner := path
			if !pathEnds {
				inner += "." + f.name
			}
			if !f.proves && p.isIndex(f) {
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

// hasNodes reports whether a value of type t is made of addresses: it is a node of a tree or a list, an unsafe pointer,
// or a map with pointers as keys. A recursive type with only exported fields is plain data.
func (t *typeInfo) hasNodes() bool {
	return t.cyclic && !t.visible || t.kind == reflect.UnsafePointer || t.key != nil && t.key.kind == reflect.Pointer
}

// hasSpareSlots reports whether t has an unexported buffer and an integer, as a ring buffer does, and an encoding is
// unlikely to keep their layout. That is so for a buffer of interfaces, and for a type that the package pkg can encode
// only through its API.
func (t *typeInfo) hasSpareSlots(pkg string) bool {
	isForeign := t.methods == nil && t.typ.PkgPath() != pkg && t.typ.PkgPath() != ""
	return t.hasField(func(f *field) bool { return f.hidden && f.kind >= reflect.Int && f.kind <= reflect.Uint64 }) &&
		t.hasField(func(f *field) bool {
			return f.hidden && f.kind == reflect.Slice && (isForeign || f.elem.kind == reflect.Interface)
		})
}

// isIndex reports whether the field f of t is an unexported heap, or a map of slices, with records that another field
// holds too. A decoder usually rebuilds such a field in another order.
func (t *typeInfo) isIndex(f *field) bool {
	records := f.innermost()
	isOrdered := Implements[heap.Interface](f.target().typ) || f.kind == reflect.Map && f.elem.kind == reflect.Slice
	return f.hidden && isOrdered && records.kind == reflect.Struct && !records.known &&
		t.hasField(func(g *field) bool { return g != f && g.target().elem != nil && g.innermost().typ == records.typ })
}
