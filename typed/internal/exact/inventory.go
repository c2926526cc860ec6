package exact

import (
	"reflect"
	"slices"
	"strings"
)

// Inventory lists a value's non-empty exported fields and counts its elements and nonzero scalars. It is stored with
// the encoded value to detect data loss on decoding, because encodings such as gob silently skip unknown fields.
type Inventory struct {
	Fields []string // the paths of the fields that are not empty, such as "Pools.Owner"
	Values int      // the number of elements, and of scalars that are not zero
}

// TakeInventory returns a summary of the exported fields that a value uses; see [Inventory].
func TakeInventory(value any) (Inventory, error) {
	var inventory Inventory
	used := map[*field]bool{}
	err := eachExported(value, always, func(p part) error {
		switch t, v := p.t, p.v; {
		case isEmpty(v):
			return nil
		case !t.isBytes && (t.kind == reflect.Map || t.kind == reflect.Slice):
			inventory.Values += v.Len()
		case t.kind != reflect.Pointer && len(t.encoded) == 0:
			inventory.Values++
		}
		used[p.field] = true
		return nil
	})
	var list func(t *typeInfo, prefix string)
	list = func(t *typeInfo, prefix string) {
		for _, f := range t.innermost().declared {
			if used[f] {
				delete(used, f)
				inventory.Fields = append(inventory.Fields, prefix+f.name)
				list(f.typeInfo, prefix+f.name+".")
			}
		}
	}
	t, _ := root(value)
	list(t, "")
	return inventory, err
}

// innermost returns the base type of t, with all pointers, slices, arrays and maps removed.
func (t *typeInfo) innermost() *typeInfo {
	for outer := []*typeInfo{}; t.elem != nil && !slices.Contains(outer, t); t = t.elem {
		outer = append(outer, t)
	}
	return t
}

// Check returns an [ErrUnknownField] if decoding lost data: a field in the inventory is now missing or empty, and the
// total number of values has dropped. If the total has not dropped, the field is assumed to have been renamed.
func (inventory Inventory) Check(decoded any) error {
	now, err := TakeInventory(decoded)
	if err != nil || now.Values >= inventory.Values {
		return err
	}
	t, _ := root(decoded)
	for _, path := range inventory.Fields {
		if !slices.Contains(now.Fields, path) && !t.drops(path) {
			return inField(path, ErrUnknownField)
		}
	}
	return nil
}

// drops reports whether a field path leads to or through a field whose data is discarded on purpose; see [Dropped].
func (t *typeInfo) drops(path string) bool {
	name, rest, _ := strings.Cut(path, ".")
	t = t.innermost()
	return t.dropped || slices.ContainsFunc(slices.Concat(t.declared, t.omitted), func(f *field) bool { return f.name == name && f.drops(rest) })
}
