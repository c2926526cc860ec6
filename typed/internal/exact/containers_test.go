package exact

import (
	"cmp"
	"container/heap"
	"container/list"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// This file has containers as programs write them. The tests are in items_test.go.

type task struct {
	ID    int
	Due   time.Time
	Limit *int
	Tags  []string `json:",omitempty"`
	owner string
	index int // in a heap
}

// tasks is a container. The tests add each ID once, and remove only tasks that exist.
type tasks interface {
	add(*task)
	remove(*task)
	all() []*task
}

// plainTree is not balanced, and reuses its nodes.
type plainTree struct {
	root, free *plainNode
	changes    int
}

type plainNode struct {
	id          int
	task        *task
	left, right *plainNode
}

func (t *plainTree) find(id int) **plainNode {
	at := &t.root
	for *at != nil && (*at).id != id {
		if id < (*at).id {
			at = &(*at).left
		} else {
			at = &(*at).right
		}
	}
	return at
}

func (t *plainTree) add(x *task) {
	n := cmp.Or(t.free, new(plainNode))
	t.free, t.changes = n.left, t.changes+1
	*n, *t.find(x.ID) = plainNode{id: x.ID, task: x}, n
}

func (t *plainTree) remove(x *task) {
	at := t.find(x.ID)
	n := *at
	if *at = n.left; n.right != nil {
		*t.find(n.right.id) = n.right
	}
	n.left, t.free = t.free, n
}

func (t *plainTree) all() []*task { return t.root.appendTo(nil) }

func (n *plainNode) appendTo(all []*task) []*task {
	if n == nil {
		return all
	}
	return n.right.appendTo(append(n.left.appendTo(all), n.task))
}

// treap has random priorities, and its nodes know their parents and their sizes.
type treap struct{ root *treapNode }

type treapNode struct {
	task                *task
	priority            float64
	n, h                int
	parent, left, right *treapNode
}

func (n *treapNode) update() *treapNode {
	n.n, n.h, n.parent = 1, 0, nil
	for _, child := range []*treapNode{n.left, n.right} {
		if child != nil {
			n.n, n.h, child.parent = n.n+child.n, max(n.h, child.h+1), n
		}
	}
	return n
}

func (n *treapNode) split(id int) (below, rest *treapNode) {
	if n == nil {
		return nil, nil
	} else if n.task.ID < id {
		n.right, rest = n.right.split(id)
		return n.update(), rest
	}
	below, n.left = n.left.split(id)
	return below, n.update()
}

func (n *treapNode) join(m *treapNode) *treapNode {
	if n == nil || m == nil {
		return cmp.Or(n, m)
	} else if n.priority > m.priority {
		n.right = n.right.join(m)
		return n.update()
	}
	m.left = n.join(m.left)
	return m.update()
}

func (t *treap) add(x *task) {
	below, rest := t.root.split(x.ID)
	t.root = below.join(&treapNode{task: x, priority: rand.Float64(), n: 1}).join(rest)
}

func (t *treap) remove(x *task) {
	below, rest := t.root.split(x.ID)
	_, rest = rest.split(x.ID + 1)
	t.root = below.join(rest)
}

func (t *treap) all() []*task { return t.root.appendTo(nil) }

func (n *treapNode) appendTo(all []*task) []*task {
	if n == nil {
		return all
	}
	return n.right.appendTo(append(n.left.appendTo(all), n.task))
}

type skipList struct {
	head   *skipNode
	level  int
	update [16]*skipNode
	random *rand.Rand
}

type skipNode struct {
	id   int
	task *task
	next []*skipNode
}

func (s *skipList) seek(id int) {
	if s.head == nil {
		s.head, s.random = &skipNode{next: make([]*skipNode, len(s.update))}, rand.New(rand.NewPCG(rand.Uint64(), 0))
	}
	for n, i := s.head, len(s.update)-1; i >= 0; i-- {
		for n.next[i] != nil && n.next[i].id < id {
			n = n.next[i]
		}
		s.update[i] = n
	}
}

func (s *skipList) add(x *task) {
	s.seek(x.ID)
	n := &skipNode{id: x.ID, task: x}
	for i := 0; i == 0 || i < len(s.update) && s.random.IntN(2) == 0; i++ {
		n.next, s.update[i].next[i], s.level = append(n.next, s.update[i].next[i]), n, max(s.level, i)
	}
}

func (s *skipList) remove(x *task) {
	s.seek(x.ID)
	for i, next := range s.update[0].next[0].next {
		s.update[i].next[i] = next
	}
}

func (s *skipList) all() (all []*task) {
	for n := s.head; n != nil && n.next[0] != nil; n = n.next[0] {
		all = append(all, n.next[0].task)
	}
	return all
}

// trie keeps the nodes of removed tasks.
type trie struct {
	children map[rune]*trie
	char     rune
	end      bool
	task     *task
}

type trieRoot struct{ root trie }

func (t *trieRoot) find(id int) *trie {
	n := &t.root
	for _, c := range fmt.Sprint(id) {
		if n.children[c] == nil {
			put(&n.children, c, &trie{char: c})
		}
		n = n.children[c]
	}
	return n
}

func (t *trieRoot) add(x *task)    { n := t.find(x.ID); n.end, n.task = true, x }
func (t *trieRoot) remove(x *task) { n := t.find(x.ID); n.end, n.task = false, nil }
func (t *trieRoot) all() []*task   { return t.root.appendTo(nil) }

func (t *trie) appendTo(all []*task) []*task {
	if t.end {
		all = append(all, t.task)
	}
	for _, child := range t.children {
		all = child.appendTo(all)
	}
	return all
}

// recent is a list with an index of its elements, as in an LRU cache.
type recent struct {
	byID  map[int]*list.Element
	order *list.List
}

func (r *recent) add(x *task) {
	r.order = cmp.Or(r.order, list.New())
	put(&r.byID, x.ID, r.order.PushBack(x))
}

func (r *recent) remove(x *task) { r.order.Remove(r.byID[x.ID]); delete(r.byID, x.ID) }

func (r *recent) all() (all []*task) {
	for e := cmp.Or(r.order, list.New()).Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*task))
	}
	return all
}

// chain is a singly linked queue.
type chain struct{ tail, head *chainNode }

type chainNode struct {
	task *task
	next *chainNode
}

func (c *chain) add(x *task) {
	n := &chainNode{task: x}
	if c.head == nil {
		c.head = n
	} else {
		c.tail.next = n
	}
	c.tail = n
}

func (c *chain) remove(x *task) {
	all := c.all()
	*c = chain{}
	for _, other := range without(all, x) {
		c.add(other)
	}
}

func (c *chain) all() (all []*task) {
	for n := c.head; n != nil; n = n.next {
		all = append(all, n.task)
	}
	return all
}

func without(all []*task, x *task) []*task {
	return slices.DeleteFunc(all, func(other *task) bool { return other == x })
}

// ringBuffer doesn't clear the slots of removed tasks.
type ringBuffer struct {
	slots             []*task
	head, tail, count int
}

func (r *ringBuffer) add(x *task) {
	if r.count == len(r.slots) {
		r.slots, r.head, r.tail = append(r.all(), make([]*task, r.count+2)...), 0, r.count
	}
	r.slots[r.tail], r.tail, r.count = x, (r.tail+1)%len(r.slots), r.count+1
}

func (r *ringBuffer) remove(x *task) {
	rest := without(r.all(), x)
	r.head, r.count = (r.head+1)%len(r.slots), r.count-1
	for i, other := range rest {
		r.slots[(r.head+i)%len(r.slots)] = other
	}
}

func (r *ringBuffer) all() (all []*task) {
	for i := range r.count {
		all = append(all, r.slots[(r.head+i)%len(r.slots)])
	}
	return all
}

type taskHeap []*task

func (h taskHeap) Len() int           { return len(h) }
func (h taskHeap) Less(i, j int) bool { return h[i].ID < h[j].ID }
func (h taskHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i]; h[i].index, h[j].index = i, j }
func (h *taskHeap) Push(x any)        { x.(*task).index = len(*h); *h = append(*h, x.(*task)) }
func (h *taskHeap) Pop() any          { *h = (*h)[:len(*h)-1]; return nil }

type scheduled struct {
	ByID map[int]*task
	next taskHeap
}

func (s *scheduled) add(x *task)    { put(&s.ByID, x.ID, x); heap.Push(&s.next, x) }
func (s *scheduled) remove(x *task) { delete(s.ByID, x.ID); heap.Remove(&s.next, x.index) }
func (s *scheduled) all() []*task   { return slices.Collect(maps.Values(s.ByID)) }

// catalog has indexes that keep their empty buckets.
type catalog struct {
	mu      sync.Mutex
	byID    map[int]*task
	byOwner map[string][]*task
	ids     map[string]map[int]bool
	trees   map[string]*treap
	set     map[*task]struct{}
	shared  sync.Map
	less    func(a, b *task) bool
}

func (c *catalog) add(x *task) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ids, tree := c.ids[x.owner], cmp.Or(c.trees[x.owner], new(treap))
	put(&ids, x.ID, true)
	tree.add(x)
	put(&c.byID, x.ID, x)
	put(&c.byOwner, x.owner, append(c.byOwner[x.owner], x))
	put(&c.ids, x.owner, ids)
	put(&c.trees, x.owner, tree)
	put(&c.set, x, struct{}{})
	c.shared.Store(x.ID, x)
	c.less = func(a, b *task) bool { return a == x }
}

func (c *catalog) remove(x *task) {
	c.byOwner[x.owner] = without(c.byOwner[x.owner], x)
	c.trees[x.owner].remove(x)
	c.shared.Delete(x.ID)
	delete(c.byID, x.ID)
	delete(c.ids[x.owner], x.ID)
	delete(c.set, x)
}

func (c *catalog) all() []*task { return slices.Collect(maps.Values(c.byID)) }
