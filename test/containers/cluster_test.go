package containers

import (
	"bytes"
	"cmp"
	"container/list"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/emirpasic/gods/lists/arraylist"
	"github.com/emirpasic/gods/maps/linkedhashmap"
	"github.com/emirpasic/gods/maps/treemap"
	"github.com/emirpasic/gods/queues/circularbuffer"
	"github.com/emirpasic/gods/trees/avltree"
	godsbtree "github.com/emirpasic/gods/trees/btree"
	"github.com/google/btree"
	tidwall "github.com/tidwall/btree"

	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// change adds or removes an entry.
type change struct {
	ID     int
	Remove bool
}

// changeAt returns command i of a sequence that adds and removes entries in no particular order.
func changeAt(i int) change { return change{ID: i * 37 % 53, Remove: i%3 == 2 && i > 10} }

type entry struct {
	ID    int
	Owner string
	At    time.Time
}

func (c change) entry() entry {
	return entry{c.ID, fmt.Sprint("owner ", c.ID%20), time.Unix(int64(c.ID), 0).UTC()}
}

func (e entry) Less(other btree.Item) bool { return e.ID < other.(entry).ID }

// jsonTree is a B-tree with methods for JSON.
type jsonTree struct{ tree *btree.BTreeG[entry] }

func newEntryTree() *btree.BTreeG[entry] {
	return btree.NewG(2, func(a, b entry) bool { return a.ID < b.ID })
}

func (j *jsonTree) Apply(c change, _ typed.Info) (int, error) {
	if j.tree = cmp.Or(j.tree, newEntryTree()); c.Remove {
		j.tree.Delete(c.entry())
	} else {
		j.tree.ReplaceOrInsert(c.entry())
	}
	return j.tree.Len(), nil
}

func (j jsonTree) MarshalJSON() ([]byte, error) {
	return json.Marshal(slices.Collect(func(yield func(entry) bool) { cmp.Or(j.tree, newEntryTree()).Ascend(yield) }))
}

func (j *jsonTree) UnmarshalJSON(data []byte) error {
	var all []entry
	err := json.Unmarshal(data, &all)
	j.tree = newEntryTree()
	for _, e := range all {
		j.tree.ReplaceOrInsert(e)
	}
	return err
}

func (j *jsonTree) Hash() uint64 {
	h := fnv.New64a()
	cmp.Or(j.tree, newEntryTree()).Ascend(func(e entry) bool { fmt.Fprintln(h, e); return true })
	return h.Sum64()
}

// clonedTree shares its nodes with its clones.
type clonedTree struct{ jsonTree }

func (c *clonedTree) Clone() *clonedTree {
	if c.tree == nil {
		return new(clonedTree)
	}
	return &clonedTree{jsonTree{c.tree.Clone()}}
}

// registry writes its map with gob, and rebuilds its indexes when it is decoded.
type registry struct {
	Entries map[int]*entry
	byID    *btree.BTree
	byTime  *tidwall.BTreeG[*entry]
	owners  tidwall.Map[int, string]
	ids     tidwall.Set[int]
	Count   map[string]int `typed:"-"`
}

func (r *registry) Apply(c change, _ typed.Info) (int, error) {
	if r.byID == nil {
		r.byID, r.Count = btree.New(2), map[string]int{}
		r.byTime = tidwall.NewBTreeGOptions(func(a, b *entry) bool { return a.At.Before(b.At) }, tidwall.Options{Degree: 2})
	}
	if old := r.Entries[c.ID]; old != nil {
		r.byID.Delete(*old)
		r.byTime.Delete(old)
		r.owners.Delete(old.ID)
		r.ids.Delete(old.ID)
		r.Count[old.Owner]--
		delete(r.Entries, old.ID)
	}
	if e := new(c.entry()); !c.Remove {
		r.Entries[e.ID] = e
		r.byID.ReplaceOrInsert(*e)
		r.byTime.Set(e)
		r.owners.Set(e.ID, e.Owner)
		r.ids.Insert(e.ID)
		r.Count[e.Owner]++
	}
	return r.byTime.Len(), nil
}

func (r *registry) Equal(other *registry) bool { return reflect.DeepEqual(r.Entries, other.Entries) }

func (r *registry) MarshalBinary() ([]byte, error) { return gobCodec{}.Marshal(r.Entries) }

func (r *registry) UnmarshalBinary(data []byte) error {
	var all map[int]*entry
	err := gobCodec{}.Unmarshal(data, &all)
	*r = registry{Entries: map[int]*entry{}}
	for id := range maps.Keys(all) {
		_, _ = r.Apply(change{ID: id}, typed.Info{})
	}
	return err
}

// partlyCloned leaves the indexes out of its clones, because its encoding doesn't need them.
type partlyCloned struct{ registry }

func (p *partlyCloned) Clone() *partlyCloned {
	return &partlyCloned{registry{Entries: maps.Clone(p.Entries)}}
}

// words keeps the same words in many containers, and is stored as text.
type words struct {
	order  list.List
	avl    *avltree.Tree
	btree  *godsbtree.Tree
	sorted *treemap.Map
	linked *linkedhashmap.Map
	array  *arraylist.List
	ring   *circularbuffer.Queue
}

func (w *words) push(word string) {
	if w.avl == nil {
		w.avl, w.btree = avltree.NewWithStringComparator(), godsbtree.NewWithStringComparator(3)
		w.sorted, w.linked = treemap.NewWithStringComparator(), linkedhashmap.New()
		w.array, w.ring = arraylist.New(), circularbuffer.New(64)
	}
	if _, ok := w.avl.Get(word); !ok {
		w.order.PushBack(word)
		w.array.Add(word)
		w.ring.Enqueue(word)
		for _, m := range []interface{ Put(k, v any) }{w.avl, w.btree, w.sorted, w.linked} {
			m.Put(word, len(word))
		}
	}
}

func (w *words) pop() {
	if w.order.Len() > 0 {
		word := w.order.Remove(w.order.Front())
		w.array.Remove(0)
		w.ring.Dequeue()
		for _, m := range []interface{ Remove(k any) }{w.avl, w.btree, w.sorted, w.linked} {
			m.Remove(word)
		}
	}
}

func (w *words) MarshalText() (text []byte, _ error) {
	for e := w.order.Front(); e != nil; e = e.Next() {
		text = fmt.Appendln(text, e.Value)
	}
	return text, nil
}

func (w *words) Equal(other *words) bool {
	a, _ := w.MarshalText()
	b, _ := other.MarshalText()
	return bytes.Equal(a, b)
}

func (w *words) UnmarshalText(text []byte) error {
	for word := range bytes.FieldsSeq(text) {
		w.push(string(word))
	}
	return nil
}

// nested has containers in its fields.
type nested struct {
	Tree    jsonTree
	ByOwner map[string]*jsonTree
	Words   *words
}

func (n *nested) Apply(c change, info typed.Info) (int, error) {
	owner := c.entry().Owner
	n.ByOwner[owner], n.Words = cmp.Or(n.ByOwner[owner], new(jsonTree)), cmp.Or(n.Words, new(words))
	if _, _ = n.ByOwner[owner].Apply(c, info); c.Remove {
		n.Words.pop()
	} else {
		n.Words.push(fmt.Sprint(c.ID))
	}
	return n.Tree.Apply(c, info)
}

func testProgram[S any](t *testing.T, apply func(*S, change, typed.Info) (int, error)) {
	replica := func() *typed.Replica[S, change, int] {
		r, err := typed.New(apply, nil)
		check(t, err)
		return r
	}
	encoder := replica()
	mustertest.TestMachine(t, mustertest.MachineTest{
		New:     func() statemachine.Machine { return replica().Machine() },
		Command: func(i int) []byte { return encoder.Encode(i, changeAt(i)) },
	})
	synctest.Test(t, func(t *testing.T) {
		ctx, on := t.Context(), map[string]*typed.Replica[S, change, int]{}
		c := mustertest.New(t, mustertest.Options{
			Machine: func(name string) statemachine.Machine { on[name] = replica(); return on[name].Machine() },
			Start:   func(m *mustertest.Member) func() { on[m.Name].Attach(m.Node); return nil },
		})
		c.Start()
		c.Ready(ctx)
		submit := func(command change, backup bool) {
			_, err := on["n1"].Submit(ctx, command)
			if check(t, err); backup {
				_, err = c.Member("n2").Backup(ctx, io.Discard)
				check(t, err)
			}
		}
		for i := range 100 {
			submit(changeAt(i), i%10 == 0)
		}
		c.Stop(ctx, c.Founders()...)
		c.Start()
		c.Ready(ctx)
		c.Agree(ctx)
		for id := range 53 {
			submit(change{ID: id, Remove: true}, id > 45)
		}
		c.Agree(ctx)
		if why := c.Member("n2").Why(); len(why) > 0 {
			t.Error(why)
		}
	})
}

func TestTreeWithJSON(t *testing.T)        { testProgram(t, (*jsonTree).Apply) }
func TestClonedTree(t *testing.T)          { testProgram(t, (*clonedTree).Apply) }
func TestCloneMayOmitIndexes(t *testing.T) { testProgram(t, (*partlyCloned).Apply) }
func TestRebuiltIndexes(t *testing.T)      { testProgram(t, (*registry).Apply) }
func TestNestedContainers(t *testing.T)    { testProgram(t, (*nested).Apply) }

// renamedTree is a later version of jsonTree, whose items have Holder in place of Owner.
type renamedTree struct{ tree *btree.BTreeG[renamedEntry] }

type renamedEntry struct {
	ID     int
	Holder string
	At     time.Time
}

func (r *renamedTree) all() []renamedEntry {
	return slices.Collect(func(yield func(renamedEntry) bool) { r.tree.Ascend(yield) })
}

func (r *renamedTree) Equal(other *renamedTree) bool { return slices.Equal(r.all(), other.all()) }
func (r *renamedTree) MarshalJSON() ([]byte, error)  { return json.Marshal(r.all()) }

func (r *renamedTree) UnmarshalJSON(data []byte) error {
	var all []renamedEntry
	err := json.Unmarshal(data, &all)
	r.tree = btree.NewG(2, func(a, b renamedEntry) bool { return a.ID < b.ID })
	for _, e := range all {
		r.tree.ReplaceOrInsert(e)
	}
	return err
}

func TestRenamedFieldInATreeIsRefused(t *testing.T) {
	old, dir := newMember[jsonTree](t, nil), t.TempDir()
	old.apply(func(j *jsonTree) { _, _ = j.Apply(change{ID: 1}, typed.Info{}) })
	check(t, old.Checkpoint(dir))
	if err := newMember[renamedTree](t, nil).Restore(dir, 1); err == nil || !strings.Contains(err.Error(), "Owner: the data has this field") {
		t.Errorf("got %v", err)
	}
}
