package containers

import (
	"container/list"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/emirpasic/gods/trees/redblacktree"
	"github.com/gammazero/deque"
	"github.com/google/btree"
	iradix "github.com/hashicorp/go-immutable-radix/v2"
	tidwall "github.com/tidwall/btree"
	orderedmap "github.com/wk8/go-ordered-map/v2"
)

// container adapts a library. The tests add records in the order of their IDs, and remove only those that exist.
type container interface {
	reset()
	add(*record)
	remove(*record)
	all() []*record
}

// copyOnWrite is a container whose clones share memory.
type copyOnWrite interface{ cloneTo(container) }

func less(a, b *record) bool { return a.ID < b.ID }

type googleTree struct{ tree *btree.BTreeG[*record] }

func (c *googleTree) reset()               { c.tree = btree.NewG(2, less) }
func (c *googleTree) add(r *record)        { c.tree.ReplaceOrInsert(r) }
func (c *googleTree) remove(r *record)     { c.tree.Delete(r) }
func (c *googleTree) cloneTo(to container) { to.(*googleTree).tree = c.tree.Clone() }
func (c *googleTree) all() []*record {
	return slices.Collect(func(yield func(*record) bool) { c.tree.Ascend(yield) })
}

type tidwallTree struct{ tree *tidwall.BTreeG[*record] }

func (c *tidwallTree) reset()               { c.tree = tidwall.NewBTreeGOptions(less, tidwall.Options{Degree: 2}) }
func (c *tidwallTree) add(r *record)        { c.tree.Set(r) }
func (c *tidwallTree) remove(r *record)     { c.tree.Delete(r) }
func (c *tidwallTree) cloneTo(to container) { to.(*tidwallTree).tree = c.tree.Copy() }
func (c *tidwallTree) all() []*record       { return c.tree.Items() }

type orderedMap struct {
	pairs *orderedmap.OrderedMap[int, *record]
}

func (c *orderedMap) reset()           { c.pairs = orderedmap.New[int, *record]() }
func (c *orderedMap) add(r *record)    { c.pairs.Set(r.ID, r) }
func (c *orderedMap) remove(r *record) { c.pairs.Delete(r.ID) }
func (c *orderedMap) all() (all []*record) {
	for p := c.pairs.Oldest(); p != nil; p = p.Next() {
		all = append(all, p.Value)
	}
	return all
}

type redBlackTree struct{ tree *redblacktree.Tree }

func (c *redBlackTree) reset()           { c.tree = redblacktree.NewWithIntComparator() }
func (c *redBlackTree) add(r *record)    { c.tree.Put(r.ID, r) }
func (c *redBlackTree) remove(r *record) { c.tree.Remove(r.ID) }
func (c *redBlackTree) all() (all []*record) {
	for _, v := range c.tree.Values() {
		all = append(all, v.(*record))
	}
	return all
}

// linkedList has an index of its elements, as an LRU cache does.
type linkedList struct {
	order list.List
	byID  map[int]*list.Element
}

func (c *linkedList) reset()           { c.order.Init(); c.byID = map[int]*list.Element{} }
func (c *linkedList) add(r *record)    { c.byID[r.ID] = c.order.PushBack(r) }
func (c *linkedList) remove(r *record) { c.order.Remove(c.byID[r.ID]); delete(c.byID, r.ID) }
func (c *linkedList) all() (all []*record) {
	for e := c.order.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value.(*record))
	}
	return all
}

type syncMap struct{ byID sync.Map }

func (c *syncMap) reset()           { c.byID.Clear() }
func (c *syncMap) add(r *record)    { c.byID.Store(r.ID, r) }
func (c *syncMap) remove(r *record) { c.byID.Delete(r.ID) }
func (c *syncMap) all() (all []*record) {
	for _, v := range c.byID.Range {
		all = append(all, v.(*record))
	}
	slices.SortFunc(all, func(a, b *record) int { return a.ID - b.ID })
	return all
}

type ring struct{ queue deque.Deque[*record] }

func (c *ring) reset()           { c.queue.Clear() }
func (c *ring) add(r *record)    { c.queue.PushBack(r) }
func (c *ring) remove(r *record) { c.queue.Remove(slices.Index(c.all(), r)) }
func (c *ring) all() []*record   { return slices.Collect(c.queue.Iter()) }

type radixTree struct{ tree *iradix.Tree[*record] }

func (c *radixTree) reset()               { c.tree = iradix.New[*record]() }
func (c *radixTree) add(r *record)        { c.tree, _, _ = c.tree.Insert(fmt.Appendf(nil, "%06d", r.ID), r) }
func (c *radixTree) remove(r *record)     { c.tree, _, _ = c.tree.Delete(fmt.Appendf(nil, "%06d", r.ID)) }
func (c *radixTree) cloneTo(to container) { to.(*radixTree).tree = c.tree }
func (c *radixTree) all() (all []*record) {
	c.tree.Root().Walk(func(_ []byte, r *record) bool { all = append(all, r); return false })
	return all
}

type atomicSlice struct{ current atomic.Pointer[[]*record] }

func (c *atomicSlice) reset()         { c.current.Store(new([]*record)) }
func (c *atomicSlice) add(r *record)  { c.current.Store(new(append(c.all(), r))) }
func (c *atomicSlice) all() []*record { return slices.Clone(*c.current.Load()) }
func (c *atomicSlice) remove(r *record) {
	c.current.Store(new(slices.DeleteFunc(c.all(), func(other *record) bool { return other == r })))
}
