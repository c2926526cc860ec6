package exact

import (
	"maps"
	"reflect"
	"slices"
	"strings"
)

// ItemFields returns the paths of the exported fields that hold data inside a value's containers, such as "Jobs.Owner"
// for the jobs in a tree. A snapshot stores them, because most decoders silently skip a field that was renamed.
func ItemFields(value any) (used []string, err error) {
	paths, err := findPaths(root(value))
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		if paths[path].used {
			used = append(used, path)
		}
	}
	return used, err
}

// CheckItemFields returns an [ErrUnknownField] if a decoded value has lost one of the fields that [ItemFields] returned
// for the original. It accepts missing fields if at least as many new fields have data, because an encoding by position
// survives a rename.
func CheckItemFields(saved []string, decoded any) error {
	if len(saved) == 0 {
		return nil
	}
	t, v := root(decoded)
	paths, err := findPaths(t, v)
	var missing []string
	for _, path := range saved {
		if p := paths[path]; (p == nil || p.stable && !p.used) && !paths.drops(path) && !t.drops(path) {
			missing = append(missing, path)
		}
	}
	added := 0
	for path, p := range paths {
		if p.used && !slices.Contains(saved, path) {
			added++
		}
	}
	if err == nil && len(missing) > added {
		return inField(missing[len(missing)-1], ErrUnknownField)
	}
	return err
}

// dropsName reports whether v may ignore a stored field with the given name on purpose. It may if it discards a field
// of that name, at any depth, or has an unexported one, such as a statistic that is written but not read back.
func dropsName(t *typeInfo, v reflect.Value, name string) bool {
	if t.hasField(func(f *field) bool { return f.hidden && f.flat && t.proves && strings.EqualFold(f.name, name) }) {
		return true
	}
	paths, _ := findPaths(t, v)
	for _, p := range paths {
		if p.dropped && (strings.EqualFold(p.field.name, name) || strings.EqualFold(p.field.jsonName(), name)) {
			return true
		}
	}
	return false
}

// fieldPaths has an entry for each sequence of exported field names that leads into a value.
type fieldPaths map[string]*fieldPath

type fieldPath struct {
	path    string
	field   *field
	inner   map[*field]*fieldPath
	used    bool // the field is inside a container, and is not empty in at least one item
	stable  bool // it belongs to an item, so its value depends only on the stored data
	dropped bool
}

// maxPathLength limits a path, which interfaces could extend without end.
const maxPathLength = 16

// drops reports whether path leads to or through a field whose data is discarded on purpose.
func (paths fieldPaths) drops(path string) bool {
	outer, _, isNested := strings.CutLast(path, ".")
	return paths[path] != nil && paths[path].dropped || isNested && paths.drops(outer)
}

// enter returns the path of the field f in the struct at the path p.
func (paths fieldPaths) enter(p *fieldPath, f *field) *fieldPath {
	if p.inner[f] == nil {
		path := strings.TrimPrefix(p.path+"."+f.name, ".")
		if paths[path] == nil {
			paths[path] = &fieldPath{path: path, field: f, dropped: f.dropped}
		}
		put(&p.inner, f, paths[path])
	}
	return p.inner[f]
}

// findPaths lists the fields of the parts of v that have private memory. The result doesn't depend on the shape of a
// container: the links between its nodes are no part of a path, and an empty container has the paths of an empty item.
func findPaths(t *typeInfo, v reflect.Value) (paths fieldPaths, err error) {
	defer Recover(&err)
	type step struct {
		part
		at               *fieldPath
		inside, repeated bool // within a container; within one of its items
	}
	type reference struct {
		span
		t  *typeInfo
		at *fieldPath
	}
	var w walk
	var visit func(step) error
	todo, seen := []step{{part: part{t: t, v: v}, at: &fieldPath{}}}, map[reference]bool{}
	paths = fieldPaths{}
	visit = func(s step) error {
		t, v := s.t, s.v
		s.inside = s.inside || t.methods != nil && !t.visible
		s.repeated = s.repeated || s.inside && (t.cyclic || t.elem != nil && t.kind != reflect.Pointer)
		switch {
		case t.known || t.isBytes || t.visible && !s.inside || t.flat && t.kind != reflect.Struct && t.kind != reflect.Array:
			return nil
		case t.isConcurrent():
			s.t, s.v = root(new(w.load(v)))
			return visit(s)
		case t.isReference() && (t.recursive || isEmpty(v)):
			memory, _ := spanOf(t, v)
			if seen[reference{memory, t, s.at}] {
				return nil
			}
			if seen[reference{memory, t, s.at}] = true; isEmpty(v) {
				s.t, s.v = t.elem, t.elem.zero()
				return visit(s)
			} else if t.kind == reflect.Pointer && w.depth > 1000 { // a long list would overflow the stack
				s.t, s.v = t.elem, v.Elem()
				todo = append(todo, s)
				return nil
			}
		}
		for _, f := range t.omitted {
			paths.enter(s.at, f)
		}
		return w.each(t, v, true, func(p part) error {
			next, f := step{p, s.at, s.inside, s.repeated}, p.field
			switch {
			case f == nil:
			case f.hidden && f.kind == reflect.Interface, strings.Count(s.at.path, ".") == maxPathLength:
				return nil // such an interface is more likely a logger than an item
			case f.hidden || f.private && f.recursive || f.innermost().kind == reflect.Interface,
				len(t.declared) == 1 && t.methods != nil && f.target().methods != nil && !f.visible: // t wraps a container
				next.inside = next.inside || f.private
			default:
				path := paths.enter(s.at, f)
				path.used, path.stable = path.used || s.inside && !isEmpty(p.v), s.repeated && !t.cyclic
				if !t.cyclic || !f.innermost().cyclic {
					next.at = path
				}
			}
			return visit(next)
		})
	}
	for ; len(todo) > 0 && err == nil; todo = todo[1:] {
		err = visit(todo[0])
	}
	return paths, err
}
