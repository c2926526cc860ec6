package exact

import "reflect"

// A struct with unexported fields must be decoded by its own unmarshaling method, which may rebuild internal state such
// as an index. If that round trip changes an exported field, the exported fields are also encoded separately, as a
// patch. The decoder applies the patch in place, so that the struct's internal pointers to those fields stay valid.

// patchFor returns a second encoding of a value's exported fields, if a round trip through the value's own marshaling
// methods changes them. The decoder uses this patch to correct the fields. It returns nil if no such patch is needed
// or possible.
func patchFor(t *typeInfo, original, decoded reflect.Value) []byte {
	if _, err := (Rules{Level: Same, ExportedOnly: true}).compare(t, original, decoded); err == nil || t.known {
		return nil
	}
	if t.hasField(func(f *field) bool { return f.private && !f.hidden && f.cyclic && !f.visible }) {
		return nil // a patch would move the items of a tree, but not the unexported fields of its nodes
	}
	e := encoder{outer: map[span]bool{}}
	if e.plain(t, original) != nil {
		return nil
	}
	return e.buf
}

func (d *decoder) patched(t *typeInfo, v reflect.Value) error {
	if err := d.next(t, v); err != nil {
		return err
	}
	// Overwrite the exported fields with their separately stored values (see patchFor). A field added after the value
	// was stored keeps whatever the unmarshaling method set.
	defer func(before bool) { d.patching = before }(d.patching)
	d.patching = true
	return d.plain(d.tag(), t, v)
}

// keeps reports whether to reuse the pointer, slice or map v instead of allocating a new one. The decoder reuses values
// only while patching the result of an unmarshaling method (see patchFor). A reused slice or map must have length n.
func (d *decoder) keeps(v reflect.Value, n int) bool {
	return d.patching && !v.IsNil() && (v.Kind() == reflect.Pointer || v.Len() == n)
}
