package exact

import "reflect"

// A struct with fields that are not encoded needs its own methods, which may build an index, for example. If these
// methods change an exported field, the exported fields are written a second time, as a patch. The patch is applied
// in place, so that pointers from the index stay valid.

// patchFor returns the patch for a value that its methods have decoded, or nil if none is needed or possible.
func patchFor(t *typeInfo, original, decoded reflect.Value) []byte {
	if _, err := (Rules{Level: Same, ExportedOnly: true}).compare(t, original, decoded); err == nil || t.comparison != nil {
		return nil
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
	// The patch is for the type that has written it. Fields that it lacks keep what the method has set.
	defer func(before bool) { d.patching = before }(d.patching)
	d.patching = true
	return d.plain(d.tag(), t, v)
}

// keeps reports whether the pointer, slice or map v is patched in place. n is the length that it must have.
func (d *decoder) keeps(v reflect.Value, n int) bool {
	return d.patching && !v.IsNil() && (v.Kind() == reflect.Pointer || v.Len() == n)
}
