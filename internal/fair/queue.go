package fair

import (
	"container/heap"
	"container/list"
	"strings"
	"time"
)

const (
	// Levels is the depth of the fair-queuing hierarchy: the client, each segment of the key prefix, and the
	// connection.
	Levels = prefixLevels + 2
	// maxPrefixes limits how many key prefixes get their own subqueue under one parent. Requests for further prefixes
	// are queued by connection only.
	maxPrefixes = 32
)

// Waiter is a request in a [Queue]. Its fields must not change while it waits.
type Waiter[T any] struct {
	Flow  Flow
	Cost  int64 // in any unit; a flow whose requests cost 0 is served first
	Since time.Time
	Value T

	group *group[T] // nil while the waiter is in no queue
	place *list.Element
}

// Queue orders waiting requests so that each client gets an equal share, measured by request cost. A client's share is
// divided among its key prefixes, level by level, and a prefix's share among its connections. Using more prefixes or
// connections therefore doesn't increase a client's share.
//
// The algorithm is self-clocked fair queuing (Golestani, 1994) on each level. It keeps no state for a flow that has no
// waiting request. The zero value is an empty queue. A Queue is not safe for concurrent use.
type Queue[T any] struct {
	root  group[T]
	turns uint64 // counts up, to break ties
}

// groupKey identifies a group among the children of its parent.
type groupKey struct {
	user, name string // name is a host or a prefix
	leaf       bool
	conn       any
}

// group is a node in the fair-queuing tree. It holds the waiting requests of a client, a key prefix or a connection.
// The groups of connections are the leaves.
type group[T any] struct {
	key      groupKey
	parent   *group[T]
	children map[groupKey]*group[T]
	order    groupHeap[T] // the children
	prefixes int          // the number of children that have children
	waiters  list.List

	first *Waiter[T] // the next to be served
	len   int
	cost  int64

	now           int64 // the virtual time: the latest finish of a child that was served
	start, finish int64 // of first, in the virtual time of the parent
	turn          uint64
	index         int // in parent.order
}

// keyOf returns the key in g.children for the flow f.
func (g *group[T]) keyOf(f *Flow) groupKey {
	switch {
	case g.parent == nil && f.User != "":
		return groupKey{user: f.User}
	case g.parent == nil:
		return groupKey{name: f.Host}
	}
	if n := len(g.prefix()); n < len(f.Prefix) {
		key := groupKey{name: f.Prefix}
		if i := strings.IndexByte(f.Prefix[n+1:], '/'); i >= 0 {
			key.name = f.Prefix[:n+i+2]
		}
		if g.prefixes < maxPrefixes || g.children[key] != nil {
			return key
		}
	}
	return groupKey{name: g.prefix(), leaf: true, conn: f.Conn}
}

// prefix returns the key prefix that all waiting requests in g share. g must not be the root.
func (g *group[T]) prefix() string {
	if g.parent.parent == nil {
		return ""
	}
	return g.key.name
}

// Len returns the number of waiters.
func (q *Queue[T]) Len() int { return q.root.len }

// Cost returns the sum of the waiters' costs.
func (q *Queue[T]) Cost() int64 { return q.root.cost }

// First returns the waiter whose turn it is, or nil.
func (q *Queue[T]) First() *Waiter[T] { return q.root.first }

// Add adds w behind the other waiters of its flow.
func (q *Queue[T]) Add(w *Waiter[T]) {
	g := q.groupOf(&w.Flow)
	w.group, w.place = g, g.waiters.PushBack(w)
	g.count(w, 1)
}

// AddFront adds w ahead of the other waiters with the same [Flow]. It is for a request that was already served once,
// and needs to continue.
func (q *Queue[T]) AddFront(w *Waiter[T]) {
	g := q.groupOf(&w.Flow)
	w.group, w.place = g, g.waiters.PushFront(w)
	g.count(w, 1)
}

// groupOf returns the group for the waiters of f, and creates it if necessary.
func (q *Queue[T]) groupOf(f *Flow) *group[T] {
	g := &q.root
	for !g.key.leaf {
		key := g.keyOf(f)
		child := g.children[key]
		if child == nil {
			if g.children == nil {
				g.children = map[groupKey]*group[T]{}
			}
			q.turns++
			child = &group[T]{key: key, parent: g, start: g.now, turn: q.turns}
			g.children[key] = child
			heap.Push(&g.order, child)
			if !key.leaf {
				g.prefixes++
			}
		}
		g = child
	}
	return g
}

// Serve removes the first waiter, charges its cost to its flow, and returns it. The queue must not be empty.
func (q *Queue[T]) Serve() *Waiter[T] {
	w := q.First()
	q.turns++
	for g := w.group; g.parent != nil; g = g.parent {
		g.parent.now = max(g.parent.now, g.finish)
		g.start, g.turn = g.finish, q.turns
	}
	q.Remove(w)
	return w
}

// Remove removes w without charging its flow, and reports whether w was in the queue.
func (*Queue[T]) Remove(w *Waiter[T]) bool {
	g := w.group
	if g == nil {
		return false
	}
	g.waiters.Remove(w.place)
	w.group, w.place = nil, nil
	g.count(w, -1)
	return true
}

// count updates g and its ancestors after w was added (sign 1) or removed (sign -1).
func (g *group[T]) count(w *Waiter[T], sign int64) {
	for ; g != nil; g = g.parent {
		g.len, g.cost = g.len+int(sign), g.cost+sign*w.Cost
		switch {
		case g.len == 0:
			g.first, g.now = nil, 0
		case g.key.leaf:
			g.first = g.waiters.Front().Value.(*Waiter[T])
		default:
			g.first = g.order[0].first
		}
		switch p := g.parent; {
		case p == nil:
		case g.len > 0:
			g.finish = g.start + g.first.Cost
			heap.Fix(&p.order, g.index)
		default:
			heap.Remove(&p.order, g.index)
			delete(p.children, g.key)
			if !g.key.leaf {
				p.prefixes--
			}
		}
	}
}

// NewAt reports whether a request in flow f would start a new subqueue rather than join an existing one. If so, it also
// returns the subqueue's level in the fair-queuing tree, counted from 0, and the average number of waiters in its
// siblings.
func (q *Queue[T]) NewAt(f *Flow) (level, others int, ok bool) {
	for g := &q.root; !g.key.leaf; level++ {
		key := g.keyOf(f)
		if g.children[key] == nil {
			if key.leaf {
				level = Levels - 1
			}
			return level, g.len / max(len(g.order), 1), true
		}
		g = g.children[key]
	}
	return 0, 0, false
}

// All returns the waiters, beginning with the first.
func (q *Queue[T]) All() []*Waiter[T] { return q.root.appendAll(make([]*Waiter[T], 0, q.Len())) }

func (g *group[T]) appendAll(all []*Waiter[T]) []*Waiter[T] {
	for e := g.waiters.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*Waiter[T]))
	}
	for _, child := range g.order {
		all = child.appendAll(all)
	}
	return all
}

// groupHeap orders groups by the virtual time at which their first waiters finish.
type groupHeap[T any] []*group[T]

func (h groupHeap[T]) Len() int { return len(h) }

func (h groupHeap[T]) Less(i, j int) bool {
	a, b := h[i], h[j]
	return a.finish < b.finish || a.finish == b.finish && a.turn < b.turn
}

func (h groupHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *groupHeap[T]) Push(x any) {
	g := x.(*group[T])
	g.index, *h = len(*h), append(*h, g)
}

func (h *groupHeap[T]) Pop() any {
	last := len(*h) - 1
	g := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return g
}
