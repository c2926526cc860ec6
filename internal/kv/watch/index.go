package watch

import (
	"bytes"
	"math/rand/v2"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// index finds the watches whose span contains a key. Watches of a single key
// are in a map, watches of a range in a tree. Watches of the same span share one
// watchSet.
type index struct {
	all    map[*watcher]struct{}
	single map[string]*watchSet
	ranges *rangeNode
	rnd    *rand.Rand
}

// watchSet holds the watches of one span, unordered.
type watchSet struct {
	watchers []*watcher
}

func newIndex() index {
	return index{
		all: map[*watcher]struct{}{}, single: map[string]*watchSet{},
		rnd: rand.New(rand.NewPCG(1, 1)), // determines only the shape of the tree
	}
}

func (x *index) add(w *watcher) {
	x.all[w] = struct{}{}
	var set *watchSet
	if s := keyrange.Of(w.Key, w.End); s.Single {
		if set = x.single[string(s.From)]; set == nil {
			set = &watchSet{}
			x.single[string(s.From)] = set
		}
	} else {
		n := x.ranges.find(s)
		if n == nil {
			n = &rangeNode{span: s, priority: x.rnd.Uint64()}
			before, after := x.ranges.split(s)
			x.ranges = before.join(n.update()).join(after)
		}
		set = &n.set
	}
	w.set, w.pos = set, len(set.watchers)
	set.watchers = append(set.watchers, w)
}

func (x *index) remove(w *watcher) {
	delete(x.all, w)
	set, last := w.set.watchers, len(w.set.watchers)-1
	set[w.pos] = set[last]
	set[w.pos].pos = w.pos
	set[last] = nil
	w.set.watchers = set[:last]
	w.set = nil
	if last > 0 {
		return
	}
	if s := keyrange.Of(w.Key, w.End); s.Single {
		delete(x.single, string(s.From))
	} else {
		x.ranges = x.ranges.delete(s)
	}
}

// forKey calls visit for every set of watches whose key range contains key.
func (x *index) forKey(key []byte, visit func(*watchSet)) {
	if set := x.single[string(key)]; set != nil {
		visit(set)
	}
	x.ranges.containing(key, visit)
}

// compareSpans orders multi-key spans by start, then by end.
func compareSpans(a, b keyrange.Span) int {
	switch order := bytes.Compare(a.From, b.From); {
	case order != 0:
		return order
	case endsBefore(a.To, b.To):
		return -1
	case endsBefore(b.To, a.To):
		return 1
	}
	return 0
}

// endsBefore reports whether a < b for two upper bounds of spans, where nil means
// unbounded.
func endsBefore(a, b []byte) bool { return a != nil && (b == nil || bytes.Compare(a, b) < 0) }

// rangeNode is a node of an interval tree, stored as a treap: a binary search tree
// by the start of the ranges, balanced by random priorities. Each node stores the
// largest end in its subtree, so that a search skips subtrees that end before the
// key.
type rangeNode struct {
	span        keyrange.Span
	set         watchSet
	priority    uint64
	maxEnd      []byte // largest end of a span in the subtree; nil: one has no end
	left, right *rangeNode
}

func (n *rangeNode) find(s keyrange.Span) *rangeNode {
	for n != nil {
		switch order := compareSpans(s, n.span); {
		case order < 0:
			n = n.left
		case order > 0:
			n = n.right
		default:
			return n
		}
	}
	return nil
}

// update recomputes maxEnd after a child has changed.
func (n *rangeNode) update() *rangeNode {
	n.maxEnd = n.span.To
	for _, c := range []*rangeNode{n.left, n.right} {
		if c != nil && endsBefore(n.maxEnd, c.maxEnd) {
			n.maxEnd = c.maxEnd
		}
	}
	return n
}

// split divides the tree into the nodes that sort before s and those after it.
func (n *rangeNode) split(s keyrange.Span) (before, after *rangeNode) {
	switch {
	case n == nil:
		return nil, nil
	case compareSpans(n.span, s) < 0:
		n.right, after = n.right.split(s)
		return n.update(), after
	default:
		before, n.left = n.left.split(s)
		return before, n.update()
	}
}

// delete removes span s from the tree rooted at n, and returns the new root.
func (n *rangeNode) delete(s keyrange.Span) *rangeNode {
	if n == nil {
		return nil
	}
	switch order := compareSpans(s, n.span); {
	case order < 0:
		n.left = n.left.delete(s)
	case order > 0:
		n.right = n.right.delete(s)
	default:
		return n.left.join(n.right)
	}
	return n.update()
}

// join merges two trees, where all nodes of n sort before those of m.
func (n *rangeNode) join(m *rangeNode) *rangeNode {
	switch {
	case n == nil:
		return m
	case m == nil:
		return n
	case n.priority > m.priority:
		n.right = n.right.join(m)
		return n.update()
	default:
		m.left = n.join(m.left)
		return m.update()
	}
}

// containing calls visit with the watchSet of each span that contains key.
func (n *rangeNode) containing(key []byte, visit func(*watchSet)) {
	if n == nil || n.maxEnd != nil && bytes.Compare(key, n.maxEnd) >= 0 {
		return
	}
	n.left.containing(key, visit)
	if bytes.Compare(key, n.span.From) < 0 {
		return // all spans to the right start later still
	}
	if n.span.Contains(key) {
		visit(&n.set)
	}
	n.right.containing(key, visit)
}
