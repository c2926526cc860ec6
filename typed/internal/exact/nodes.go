package exact

import (
	"math"
	"reflect"
	"slices"
	"unsafe"
)

// maxLevel is the largest number of levels that a skip list or a balanced tree is expected to have.
const maxLevel = 64

// isNode reports whether t may be a node of a tree or a list.
func (t *typeInfo) isNode() bool { return t.cyclic && t.kind == reflect.Struct && t.lacksProof() }

// layout describes the fields of a node.
type layout struct {
	links   []*field // they lead to other nodes
	direct  []*field // the links that are pointers to nodes of the same type
	lists   []*field // their elements are items, as in a B-tree
	values  []*field // together they are one item
	hasList bool     // a link is a slice, an array or a map
}

// findLayout sets the layout of t, after the roles of its fields are known.
func (t *typeInfo) findLayout() {
	l := &t.layout
	l.hasList = t.hasField(func(f *field) bool { return f.link && f.target().kind != reflect.Struct })
	l.direct = slices.DeleteFunc(slices.Clone(t.declared), func(f *field) bool { return f.kind != reflect.Pointer || f.elem != t })
	hasKey := t.hasField(func(f *field) bool { return dataName.MatchString(f.name) && !f.isList() })
	for _, f := range t.declared {
		switch {
		case f.role == asShape, f.role == asPosition, l.hasList && labelName.MatchString(f.name) && (!hasKey || f.name != "label"):
		case f.link && len(l.direct) > 2 && parentName.MatchString(f.name): // in a sentinel, it may point to a deleted node
		case f.link:
			l.links = append(l.links, f)
		case l.hasList && !hasKey && f.isList():
			l.lists = append(l.lists, f)
		default:
			l.values = append(l.values, f)
		}
	}
	if l.lists != nil {
		l.values = slices.DeleteFunc(l.values, (*field).isNumber)
	}
}

// roots returns the field f of v, and the other fields that may lead to the same nodes, such as the tail of a list.
func (t *typeInfo) roots(f *field, v reflect.Value) (roots []part) {
	for _, g := range slices.Backward(t.declared) {
		if g.role == asRoot && g.innermost() == f.innermost() {
			roots = append(roots, part{t: g.typeInfo, v: g.of(v)})
		}
	}
	return roots
}

// visit identifies the memory that a reference to values of type elem refers to.
type visit struct {
	address unsafe.Pointer
	elem    reflect.Type
}

func keyOf(t *typeInfo, v reflect.Value) visit { return visit{v.UnsafePointer(), t.elem.typ} }

// hasVisited reports whether v points to a node of the original that was already collected.
func (c *comparer) hasVisited(t *typeInfo, v reflect.Value) bool {
	return t.kind == reflect.Pointer && c.visited[0][keyOf(t, v)]
}

// nodes compares the items in all nodes that can be reached from a and b, and that were not reached before. The items
// of a list must be in the same order.
func (c *comparer) nodes(a, b []part) error {
	if slices.EqualFunc(a, b, func(x, y part) bool { return x.t.kind == reflect.Pointer && x.v.Pointer() == y.v.Pointer() }) {
		return nil // a clone shares the nodes
	}
	x, treeA := c.collect(0, a)
	y, treeB := c.collect(1, b)
	shape := map[*field]bool{}
	if treeA || treeB {
		shape = c.shapeOf(x, y)
	}
	hasData := func(i item) bool {
		return !i.isNode || slices.ContainsFunc(i.t.layout.values, func(f *field) bool {
			return !shape[f] && f.kind != reflect.Chan && !isEmpty(f.of(i.v))
		})
	}
	// A tree may have any number of nodes without data, and an empty list may lack its sentinel.
	if treeA || treeB || !slices.ContainsFunc(x, hasData) {
		isBlank := func(i item) bool { return !hasData(i) }
		x, y = slices.DeleteFunc(x, isBlank), slices.DeleteFunc(y, isBlank)
	}
	return c.sameItems(x, y, shape, treeA || treeB)
}

// collect returns the items in the nodes that can be reached from roots, and reports whether the nodes form a tree or a
// skip list. It uses no recursion, because a list may be long. side is 0 for the original, and 1 for the copy.
func (c *comparer) collect(side int, roots []part) (items []item, isTree bool) {
	var todo []item
	add := func(t *typeInfo, v reflect.Value) {
		isPointed := t.kind == reflect.Pointer
		for ; t.isReference(); t, v = t.elem, v.Elem() {
			if v.IsNil() || c.visited[side][keyOf(t, v)] {
				return
			} else if t.kind == reflect.Slice && t.elem.kind == reflect.Pointer {
				break // its elements will be recorded
			} else if put(&c.visited[side], keyOf(t, v), true); t.kind != reflect.Pointer {
				break
			}
		}
		todo = append(todo, item{t: t, v: v, isNode: true, isPointed: isPointed})
	}
	for _, root := range roots {
		add(root.t, root.v)
	}
	doubled := map[*typeInfo]bool{} // for each type with two direct links, whether one leads back from the other
	for len(todo) > 0 {
		node := todo[len(todo)-1]
		t, v := node.t, node.v
		if todo = todo[:len(todo)-1]; t.kind != reflect.Struct {
			for _, element := range v.Seq2() {
				add(t.elem, orZero(t.elem, element))
			}
			continue
		}
		l := &t.layout
		if isTree = isTree || l.hasList || len(l.direct) > 2; len(l.direct) == 2 && !doubled[t] {
			next := l.direct[0].of(v)
			doubled[t] = !next.IsNil() && l.direct[1].of(next.Elem()).Pointer() == v.UnsafeAddr()
		}
		if cap(items)-len(items) < len(items)/8 {
			items = slices.Grow(items, len(items)) // append would grow a large slice in small steps
		}
		if len(l.values) > 0 {
			items = append(items, node)
		}
		for _, f := range slices.Backward(l.links) {
			add(f.typeInfo, f.of(v))
		}
		if slices.ContainsFunc(l.lists, func(f *field) bool { return f.of(v).Len() == 0 }) &&
			slices.ContainsFunc(l.links, func(f *field) bool { return f.kind == reflect.Slice && f.of(v).Len() > 0 }) {
			continue // an inner node of a B+ tree has keys without values
		}
		for _, f := range l.lists {
			for _, element := range f.of(v).Seq2() {
				if f.kind == reflect.Slice || !element.IsZero() {
					items = append(items, item{t: f.elem, v: element})
				}
			}
		}
	}
	for _, isList := range doubled {
		isTree = isTree || !isList
	}
	return items, isTree
}

// shapeOf returns the numeric fields of the nodes of a tree that depend on its shape, such as a height. The decoder
// computes such a field. A field that the encoding omits has the same value, usually zero, in all nodes of the copy.
func (c *comparer) shapeOf(original, copied []item) map[*field]bool {
	type bounds struct{ least, most float64 }
	seen, nodes := [2]map[*field]bounds{{}, {}}, map[*typeInfo]bool{}
	for side, items := range [][]item{original, copied} {
		for _, i := range items {
			if !i.isNode {
				continue
			}
			nodes[i.t] = true
			for _, f := range i.t.layout.values {
				if b, ok := seen[side][f]; f.isNumber() {
					x := magnitude(f.of(i.v))
					if !ok {
						b.least = x
					}
					seen[side][f] = bounds{min(b.least, x), max(b.most, x)}
				}
			}
		}
	}
	shape := map[*field]bool{}
	for t := range nodes {
		key := slices.IndexFunc(t.layout.values, func(f *field) bool { return !balanceName.MatchString(f.name) })
		if len(t.layout.links) == len(t.layout.direct) {
			key = max(key, 0) // no other type can hold the key
		}
		for i, f := range t.layout.values {
			a, b := seen[0][f], seen[1][f]
			named := balanceName.MatchString(f.name) || c.isLibrary(t) && f.hidden
			counts := f.hidden && f.kind != reflect.Bool && b.least < b.most && a.most <= float64(len(original))
			named = named && (b.most > 0 || a.most <= 1 || t.layout.hasList && a.most <= maxLevel)
			shape[f] = f.isNumber() && i != key && !dataName.MatchString(f.name) && (counts || named)
		}
	}
	return shape
}

// magnitude returns the absolute value of a number, or 1 for true.
func magnitude(v reflect.Value) float64 {
	if v.Kind() != reflect.Bool {
		return math.Abs(v.Convert(reflect.TypeFor[float64]()).Float())
	} else if v.Bool() {
		return 1
	}
	return 0
}

// node compares the data in two nodes.
func (c *comparer) node(original item, b reflect.Value, shape map[*field]bool) error {
	t, a := original.t, original.v
	if original.isPointed {
		if err := c.track(span{a.UnsafeAddr(), a.UnsafeAddr() + t.typ.Size()}, b.UnsafeAddr()); err != nil {
			return err
		}
	}
	if l := &t.layout; len(l.direct) == 1 && !l.hasList && l.direct[0].of(a).IsNil() != l.direct[0].of(b).IsNil() {
		return inField(l.direct[0].name, errChanged) // it may lead to a node that was compared before
	}
	at := c.place
	for _, f := range t.layout.values {
		if c.place = at; !shape[f] {
			if err := c.field(f, f.of(a), f.of(b)); err != nil {
				return inField(f.name, err)
			}
		}
	}
	return nil
}
