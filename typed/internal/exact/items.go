package exact

import (
	"container/heap"
	"errors"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// If private memory is not identical to its copy, and no Equal or Hash method covers it, it is compared by items. The
// copy must hold the same items, and must encode to the same bytes. It may differ only in shape: in the links and the
// balancing numbers of a tree (nodes.go), the unused slots of a ring buffer (ring.go), the order of a heap, and the
// order and the empty buckets of an index. Every other field is data.

// Reflection can't tell some parts of a shape from data. These are recognized by their usual names.
var (
	balanceName = names(`.*(colou?r|height|level|lvl|depth|rank|prio|weight|seed|rand|rng).*|(is)?(red|black)|` +
		`bal.*|bf?|p|span|max.*|sum`)
	dataName     = names(`k|key|v|val|value|item`)
	labelName    = names(`prefix|label|char|ch|width|span`)
	linksName    = names(`heads?|roots?|next|forward|children|edges`)
	parentName   = names(`parent|p|up`)
	positionName = names(`(heap)?(index|idx|pos|position)`)
	spareName    = names(`free.*|pool|spare|update|scratch|.*cache`)
	counterName  = names(`mods|modcount|changes|rotations`)
	headName     = names(`(head|start|front|first|read)(idx|index|pos)?|off|offset|r`)
	tailName     = names(`(tail|end|back|write)(idx|index|pos)?|next|pos|w`)
	countName    = names(`n|count|len|length|used`)
	fullName     = names(`(is)?full`)
)

func names(pattern string) *regexp.Regexp { return regexp.MustCompile(`(?i)^(` + pattern + `)$`) }

// role is the purpose of a private field in a container.
type role int

const (
	asData     role = iota
	asShape         // it is never compared
	asRoot          // it leads to the nodes of a tree or a list
	asHeap          // its elements may be in any order
	asPosition      // the position of an item in a heap
)

func (t *typeInfo) isNumber() bool { return t.kind < reflect.Complex64 }

func (t *typeInfo) isList() bool {
	return (t.kind == reflect.Slice || t.kind == reflect.Array) && !t.isBytes
}

func (t *typeInfo) isCollection() bool { return t.isList() || t.kind == reflect.Map || t.cyclic }

func (t *typeInfo) hasField(match func(*field) bool) bool {
	return slices.ContainsFunc(t.declared, match)
}

// findRoles sets the roles of the private fields of t, and finds its links.
func (t *typeInfo) findRoles() {
	t.holdsNodes = t.contains(always, func(p *typeInfo) bool { return p.isNode() })
	t.isContainer = t.holdsNodes && t.hasPrivate() || t.head != nil || t.tail != nil
	isHeap := Implements[heap.Interface]
	for _, f := range t.declared {
		node := f.innermost()
		isOwn := f.private && node.isNode() && node.typ.PkgPath() == t.typ.PkgPath()
		t.ownsNodes = t.ownsNodes || isOwn
		f.mayRepeat = f.private && !f.flat && !f.isBytes && t.hasField(f.mayIndex)
		f.link = t.cyclic && f.contains(always, func(p *typeInfo) bool { return p == t })
		switch {
		case !f.private:
		case f.kind == reflect.Func, t.holdsNodes && strings.HasPrefix(node.typ.PkgPath(), "math/rand"):
			f.role = asShape
		case isOwn && spareName.MatchString(f.name) &&
			(t.cyclic || t.hasField(func(g *field) bool { return g != f && g.innermost() == node })):
			f.role = asShape
		case f.cyclic && node.isNode() && (f.target() == node || !node.visible && (!f.isList() || linksName.MatchString(f.name))):
			f.role = asRoot
		case f.target().isList() && (isHeap(t.typ) || isHeap(f.target().typ)):
			f.role = asHeap
			for _, g := range slices.Concat(t.declared, node.declared) {
				if g.hidden && g.innermost().isNumber() && positionName.MatchString(g.name) {
					g.role = asPosition
				}
			}
		}
	}
}

// mayIndex reports whether f may be an index of source: source is a collection, and has the types of the records in
// the buckets of f.
func (f *field) mayIndex(source *field) bool {
	return source != f && source.contains(always, (*typeInfo).isCollection) && !f.contains(always, func(m *typeInfo) bool {
		return m.kind == reflect.Map && m.elem.isList() && m.innermost().declared != nil &&
			!source.contains(always, func(p *typeInfo) bool { return p == m.innermost() })
	})
}

var errItems = errors.New("the copy has other items")

// byShape compares private memory whose shape may differ. If done is false, the caller must compare a and b as usual.
func (c *comparer) byShape(t *typeInfo, a, b reflect.Value) (done bool, err error) {
	if x, ok := c.load(t, a); ok {
		y, _ := c.load(t, b)
		t, a = root(&x)
		return true, c.value(t, a, reflect.ValueOf(&y).Elem())
	}
	node := t.target()
	isNode := node.isNode() && node.methods == nil
	switch {
	case t.kind == reflect.Chan:
		return a.Len() == 0, nil
	case isNode && (!node.visible || len(node.layout.direct) > 1 || c.hasVisited(t, a)):
		return true, c.nodes([]part{{t: t, v: a}}, []part{{t: t, v: b}})
	case t.kind == reflect.Pointer && a.IsNil() != b.IsNil() && (t.elem.isContainer || t.elem.buffer != nil):
		return true, c.value(t.elem, orZero(t.elem, a.Elem()), orZero(t.elem, b.Elem()))
	case t.kind == reflect.Map && t.key.kind == reflect.Pointer:
		return true, c.sameItems(itemsOf(t, a), itemsOf(t, b), nil, true)
	case t.kind == reflect.Map && c.index && (t.elem.isCollection() || t.elem.target().isContainer):
		return true, inMap(c.buckets(t, a, b))
	}
	return (t.kind == reflect.Map || t.kind == reflect.Slice) && a.Len() == 0 && b.Len() == 0, nil
}

// orZero returns v as an addressable value, or the zero value of t if v is invalid.
func orZero(t *typeInfo, v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := t.zero()
	if v.IsValid() {
		copied.Set(v)
	}
	return copied
}

// buckets compares the map of an index. An empty bucket may be missing, and the order within a bucket may differ.
func (c *comparer) buckets(t *typeInfo, a, b reflect.Value) error {
	at := c.place
	for side, m := range []reflect.Value{a, b} {
		for key := range m.Seq() {
			if side == 1 && a.MapIndex(key).IsValid() {
				continue
			}
			var err error
			c.place, c.index = at, t.elem.kind == reflect.Map
			if x, y := orZero(t.elem, a.MapIndex(key)), orZero(t.elem, b.MapIndex(key)); t.elem.isList() {
				err = c.sameItems(itemsOf(t.elem, x), itemsOf(t.elem, y), nil, true)
			} else if y.IsZero() && c.hasVisited(t.elem, x) {
				err = errLost // it is no bucket, but a node of another field
			} else {
				err = c.value(t.elem, x, y)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// isLibrary reports whether t is from another package than the type that encodes it.
func (c *comparer) isLibrary(t *typeInfo) bool { return t.typ.PkgPath() != c.encoder.typ.PkgPath() }

// container compares the fields of a struct that have a shape. It returns the fields that need no further comparison.
func (c *comparer) container(t *typeInfo, a, b reflect.Value) (done []*field, err error) {
	at := c.place
	isInner := t != c.encoder && t.methods == nil
	// An empty container may or may not be initialized.
	isUnused := t.isContainer && t != c.encoder && (a.IsZero() || c.isLibrary(t) && b.IsZero())
	if t.cyclic { // its nodes may point back to it
		put(&c.visited[0], visit{a.Addr().UnsafePointer(), t.typ}, true)
		put(&c.visited[1], visit{b.Addr().UnsafePointer(), t.typ}, true)
	}
	for _, f := range t.declared {
		c.place, c.inside = at, true
		switch x, y := f.of(a), f.of(b); {
		case !f.private:
			continue
		case f.role == asShape, f.role == asPosition, isUnused && (f.isNumber() || f.kind == reflect.Interface):
		case t.ownsNodes && f.isNumber() && balanceName.MatchString(f.name) && (!y.IsZero() || magnitude(x) <= maxLevel):
		case t.ownsNodes && isInner && f.isNumber() && (!y.IsZero() || counterName.MatchString(f.name)):
		case (!at.inside || t.methods != nil) && f.mayRepeat && isEmpty(x) && !isEmpty(y):
			c.reshaped++ // an index that is built on first use
		case f.role == asRoot:
			roots := t.roots(f, b)
			if err = c.nodes(t.roots(f, a), roots); err == nil && t.ownsNodes && y.IsZero() && c.hasVisited(f.typeInfo, x) &&
				slices.ContainsFunc(roots, func(p part) bool { return !p.v.IsZero() }) {
				err = errLost // such as the tail of a list
			}
		case f.role == asHeap:
			err = c.heap(f.target(), orZero(f.target(), reflect.Indirect(x)), orZero(f.target(), reflect.Indirect(y)))
		case f == t.buffer:
			var ok bool
			if ok, err = c.ring(t, a, b); !ok {
				continue
			}
			done = append(done, t.head, t.tail, t.full)
		default:
			continue
		}
		if done = append(done, f); err != nil {
			c.private = true
			return nil, inField(f.name, err)
		}
	}
	c.place = at
	return done, nil
}

// heap compares the elements of two heaps. An item that knows its position must also know it in the copy.
func (c *comparer) heap(t *typeInfo, a, b reflect.Value) error {
	for _, f := range t.elem.target().declared {
		for i := 0; f.role == asPosition && i < min(a.Len(), b.Len()); i++ {
			x, y := reflect.Indirect(a.Index(i)), reflect.Indirect(b.Index(i))
			if x.IsValid() && y.IsValid() && f.flat && !f.of(x).Equal(f.of(y)) {
				return inElement(i, inField(f.name, errChanged))
			}
		}
	}
	return c.sameItems(itemsOf(t, a), itemsOf(t, b), nil, true)
}

// item is a value in a container.
type item struct {
	t         *typeInfo
	v         reflect.Value
	isNode    bool      // only the fields of v that hold data belong to the item
	isPointed bool      // a pointer leads to the node, so other fields may share it
	key       [3]uint64 // see addKey
}

// itemsOf returns the elements of a slice or an array, or the keys and values of a map.
func itemsOf(t *typeInfo, v reflect.Value) (items []item) {
	for key, value := range v.Seq2() {
		if items = append(items, item{t: t.elem, v: orZero(t.elem, value)}); t.key != nil {
			items = append(items, item{t: t.key, v: orZero(t.key, key)})
		}
	}
	return items
}

// sameItems compares each item of a with one of b. If anyOrder is true, the items are paired by sorting them.
// shape has the fields of nodes that are ignored.
func (c *comparer) sameItems(a, b []item, shape map[*field]bool, anyOrder bool) error {
	if len(a) != len(b) {
		return errItems
	}
	if anyOrder && len(a) > 0 {
		c.reshaped++
		for _, items := range [][]item{a, b} {
			for i := range items {
				x := &items[i]
				c.addKey(&x.key, 0, 1, 0, x.t, x.v, shape)
				x.key[0] += hashString(x.t.typ.String())
			}
			slices.SortFunc(items, func(x, y item) int { return slices.Compare(x.key[:], y.key[:]) })
		}
	}
	at, tracks := c.place, c.tracks
	defer func() { c.tracks = tracks }()
	for i, x := range a {
		// Equal items may be paired in any way, so their addresses can't be compared.
		c.tracks = tracks && !(anyOrder && (i > 0 && a[i-1].key == x.key || i+1 < len(a) && a[i+1].key == x.key))
		c.place, c.index = at, false
		var err error
		switch {
		case x.t.typ != b[i].t.typ || x.isNode != b[i].isNode:
			err = errItems
		case x.isNode:
			err = c.node(x, b[i].v, shape)
		default:
			err = c.value(x.t, x.v, b[i].v)
		}
		if err != nil {
			return inMap(err)
		}
	}
	return nil
}

// addKey adds the hash of v to key[rank]. The key only pairs an item with its copy, so it need not cover all data.
// A field that is more likely to differ in the copy has a higher rank: 1 if it is unexported and not the first field,
// and 2 if it may depend on the shape of an inner container. path is a hash of the names of the outer fields.
func (c *comparer) addKey(key *[3]uint64, rank int, path uint64, depth int, t *typeInfo, v reflect.Value, shape map[*field]bool) {
	const maxKeyDepth, budget = 6, 64
	switch {
	case depth > maxKeyDepth:
	case t.kind == reflect.Pointer || t.kind == reflect.Interface:
		_ = c.each(t, v, false, func(p part) error { c.addKey(key, rank, path, depth+1, p.t, p.v, shape); return nil })
	case t.kind == reflect.Struct && !t.known && (t.hashing == byParts || depth == 0 && shape != nil && t.isNode()):
		_ = c.withLock(t, v, func() error { // the comparison reports the error
			for i, f := range t.declared {
				inner := rank
				if f.private && (t.proves || f.isNumber() && (t.ownsNodes && !t.cyclic || t.buffer != nil)) {
					inner = 2
				} else if f.private && i > 0 {
					inner = max(rank, 1)
				}
				if !f.link && !shape[f] && f.role == asData {
					c.addKey(key, inner, Mix(path, f.hashes[0]), depth+1, f.typeInfo, f.of(v), shape)
				}
			}
			return nil
		})
	default:
		if t.isCollection() {
			rank = 2
		}
		c.hasher = hasher{shallow: true}
		if sum := c.hasher.value(t, v, scope{budget: budget, private: t.isList() && t.elem.flat}); sum != 0 {
			key[rank] += Mix(path, sum)
		}
	}
}

// SameEncoding returns an error unless two values encode to the same bytes. The order of the bytes is ignored, because
// encoders such as gob write a map in random order.
func SameEncoding(encode func(any) ([]byte, error), original, copied any) (err error) {
	defer Recover(&err)
	var counts [2][256]int
	for side, value := range []any{original, copied} {
		data, err := encode(value)
		if err != nil {
			return err
		}
		for _, b := range data {
			counts[side][b]++
		}
	}
	if counts[0] != counts[1] {
		return errors.New("the copy has another encoding")
	}
	return nil
}
