package exact

import (
	"bytes"
	"container/heap"
	"container/list"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// loses says what the encoding of stored loses. It is global because the decoder makes its own values.
var loses string

// stored encodes a container as a list of its tasks.
type stored[C any] struct {
	inner  C
	serial int
}

type storedTask struct {
	*task
	Owner, Zone string
}

type storedTasks struct {
	Tasks  []storedTask
	Serial int
}

func (s *stored[C]) tasks() tasks { return any(&s.inner).(tasks) }

func (s *stored[C]) MarshalJSON() ([]byte, error) {
	all, out := s.tasks().all(), storedTasks{Serial: s.serial}
	switch loses {
	case "item":
		all = without(all, slices.MaxFunc(all, byID))
	case "order":
		slices.SortFunc(all, byID)
	case "serial":
		out.Serial = 0
	}
	for _, x := range all {
		zone, _ := x.Due.Zone()
		out.Tasks = append(out.Tasks, storedTask{x, x.owner, zone})
	}
	return json.Marshal(out)
}

func (s *stored[C]) UnmarshalJSON(data []byte) error {
	var in struct {
		Tasks []struct {
			task
			Owner, Zone string
		}
		Serial int
	}
	err := json.Unmarshal(data, &in)
	s.serial = in.Serial
	for _, x := range in.Tasks {
		if loses != "owner" {
			x.owner = x.Owner
		}
		if loses != "zone" {
			x.Due = x.Due.In(time.FixedZone(x.Zone, 3600))
		}
		s.tasks().add(&x.task)
	}
	return err
}

func byID(a, b *task) int { return a.ID - b.ID }

// reload encodes and decodes a value, and compares the result with it.
func reload[T any](t *testing.T, value *T) error {
	t.Helper()
	decoded := new(T)
	if err := Decode(bytes.NewReader(encoded(t, value)), decoded, Strict); err != nil {
		t.Fatal(err)
	}
	_, err := Rules{Level: Same}.Compare(value, decoded)
	return err
}

// fill adds n+removed tasks in random order, and removes all but n of them.
func fill(random *rand.Rand, c tasks, n, removed int) {
	var present []*task
	for _, id := range random.Perm(n + removed) {
		due := time.Unix(int64(id), 0).In(time.FixedZone("CET", 3600))
		x := &task{ID: id, Due: due, Limit: new(id), Tags: []string{}, owner: fmt.Sprint("o", id%7)}
		c.add(x)
		if present = append(present, x); len(present) > n {
			x = present[random.IntN(len(present))]
			c.remove(x)
			present = without(present, x)
		}
	}
}

func testContainer[C any](t *testing.T, isQueue bool) {
	t.Run(fmt.Sprintf("%T", new(C)), func(t *testing.T) {
		defer func() { loses = "" }()
		for seed := range depth.Pick[uint64](60, 2000) {
			random := rand.New(rand.NewPCG(seed, 0))
			var state struct {
				Tasks map[string]*stored[C]
				Limit *int
			}
			s, n := &stored[C]{serial: 1}, []int{0, 1, 2, 3, 7, 40}[seed%6]
			state.Tasks = map[string]*stored[C]{"a": s}
			fill(random, s.tasks(), n, random.IntN(30))
			loses = ""
			if err := reload(t, &state); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			} else if n == 0 {
				continue
			}
			for _, loses = range []string{"item", "owner", "zone", "serial", "order"} {
				if loses == "order" && (!isQueue || slices.IsSortedFunc(s.tasks().all(), byID)) {
					continue
				}
				if err := reload(t, &state); err == nil || !strings.HasPrefix(err.Error(), "Tasks[].") {
					t.Fatalf("seed %d: an encoding that loses the %s: %v", seed, loses, err)
				}
			}
			loses, state.Limit = "", s.tasks().all()[0].Limit
			if err := reload(t, &state); !errors.Is(err, ErrUnshared) {
				t.Fatalf("seed %d: a record that is no longer shared: %v", seed, err)
			}
		}
	})
}

func TestShapeIsNoDataButItemsAre(t *testing.T) {
	testContainer[plainTree](t, false)
	testContainer[treap](t, false)
	testContainer[skipList](t, false)
	testContainer[trieRoot](t, false)
	testContainer[scheduled](t, false)
	testContainer[catalog](t, false)
	testContainer[recent](t, true)
	testContainer[chain](t, true)
	testContainer[ringBuffer](t, true)
}

// These containers have the methods themselves, without a wrapper.
type (
	directSkipList skipList
	directRing     ringBuffer
	directHeap     struct {
		next  taskHeap
		limit int
	}

	// redBlack has the sentinel of the textbook, whose parent is left over from the last removal.
	redBlack     struct{ root, sentinel *redBlackNode }
	redBlackNode struct {
		red                 bool
		id                  int
		left, right, parent *redBlackNode
	}
)

func marshalIDs(all []*task) (text []byte, _ error) {
	for _, x := range all {
		text = fmt.Appendln(text, x.ID)
	}
	return text, nil
}

func unmarshalIDs(text []byte, add func(*task)) error {
	for word := range strings.FieldsSeq(string(text)) {
		id, _ := strconv.Atoi(word)
		add(&task{ID: id})
	}
	return nil
}

func (s *directSkipList) MarshalText() ([]byte, error) { return marshalIDs((*skipList)(s).all()) }
func (s *directSkipList) UnmarshalText(b []byte) error { return unmarshalIDs(b, (*skipList)(s).add) }
func (r *directRing) MarshalText() ([]byte, error)     { return marshalIDs((*ringBuffer)(r).all()) }
func (r *directRing) UnmarshalText(b []byte) error     { return unmarshalIDs(b, (*ringBuffer)(r).add) }
func (h *directHeap) add(x *task)                      { heap.Push(&h.next, x) }
func (h *directHeap) UnmarshalText(b []byte) error     { return unmarshalIDs(b, h.add) }
func (h *directHeap) MarshalText() ([]byte, error) {
	return marshalIDs(slices.SortedFunc(slices.Values(h.next), byID))
}

func TestContainerMayHaveTheMethodsItself(t *testing.T) {
	for n := range 40 {
		var state struct {
			List directSkipList
			Ring directRing
			Heap directHeap
		}
		for i, id := range rand.Perm(n) {
			state.Heap.add(&task{ID: id})
			for _, c := range []tasks{(*skipList)(&state.List), (*ringBuffer)(&state.Ring)} {
				if c.add(&task{ID: id}); i%2 == 0 {
					c.remove(c.all()[0])
				}
			}
		}
		wantError(t, reload(t, &state), "")
		state.Heap.limit = 1
		wantError(t, reload(t, &state), "Heap.limit: ")
	}
}

func TestSentinelMayPointToARemovedNode(t *testing.T) {
	tree := func(top, below int, removed *redBlackNode) redBlack {
		s := &redBlackNode{parent: removed}
		root := &redBlackNode{id: top, left: s, parent: s}
		root.right = &redBlackNode{true, below, s, s, root}
		return redBlack{root, s}
	}
	wantError(t, compareSealed(tree(1, 2, &redBlackNode{id: 3}), tree(2, 1, nil)), "")
}

// sealed is a value whose encoding is the same for all contents. A second field keeps v out of its hash.
type sealed[T any] struct{ v, _ T }

func (*sealed[T]) MarshalText() ([]byte, error) { return nil, nil }
func (*sealed[T]) UnmarshalText([]byte) error   { return nil }

func compareSealed[T any](a, b T) error {
	_, err := Rules{Level: Equivalent}.Compare(&sealed[T]{v: a}, &sealed[T]{v: b})
	return err
}

func TestDataThatResemblesAShapeIsCompared(t *testing.T) {
	type node struct {
		key, hits, balance int
		due                int64
		left, right        *node
	}
	type tree struct {
		root   *node
		nextID int
	}
	type log struct {
		entries []string
		n       int
	}
	type set struct {
		children map[byte]*set
		end      bool
	}
	type queues struct {
		byName map[string][]int
	}
	type indexed struct {
		counts map[string]int
		queue  []int
	}
	type job struct {
		id     int
		parent *job
	}
	type ends struct{ head, tail *job }
	first, order := &job{id: 1}, [2]recent{}
	order[0].add(&task{})
	order[1].add(&task{})
	clear(order[1].byID)
	// pair compares a tree of two nodes with one of the other shape, whose nodes it passes to change.
	pair := func(change func(*node)) error {
		a, b := [2]node{{key: 1, hits: 1, balance: 70, due: 1001}, {key: 2, hits: 2, balance: 5, due: 2002}}, [2]*node{}
		for i := range a {
			b[i] = new(a[i])
			change(b[i])
		}
		a[0].right, b[1].left = &a[1], b[0]
		return compareSealed(tree{root: &a[0]}, tree{root: b[1]})
	}
	words := func(end bool) *set { return &set{children: map[byte]*set{'a': {end: true}, 'b': {end: end}}} }
	for _, c := range []struct {
		err  error
		want string
	}{
		{pair(func(*node) {}), ""},
		{pair(func(n *node) { n.hits = 0 }), "v.root[].hits: "},
		{pair(func(n *node) { n.hits = 1 }), "v.root[].hits: "},
		{pair(func(n *node) { n.balance = 0 }), "v.root[].balance: "},
		{pair(func(n *node) { n.due -= n.due % 1000 }), "v.root[].due: "},
		{pair(func(n *node) { n.key-- }), "v.root[]"},
		{compareSealed(tree{nextID: 3}, tree{}), "v.nextID: "},
		{compareSealed(words(true), words(false)), "v: the copy has other items"},
		{compareSealed([]*job{first, {2, first}}, []*job{{id: 1}, {id: 2}}), "v[1][].parent: "},
		{compareSealed(&job{1, &job{0, first}}, &job{1, new(*first)}), "v: the copy has other items"},
		{compareSealed(ends{first, first}, ends{head: new(*first)}), "v.tail: "},
		{compareSealed(order[0], order[1]), "v.byID[]: "},
		{compareSealed(log{[]string{"a"}, 0}, log{}), "v.entries: "},
		{compareSealed(log{[]string{"a"}, 1}, log{}), "v.entries: "},
		{compareSealed(log{[]string{"a", "b"}, 2}, log{[]string{"a", "b"}, 0}), "v.n: "},
		{compareSealed(log{[]string{"a", "b"}, 2}, log{[]string{"a"}, 1}), "v.entries: "},
		{compareSealed(log{}, log{entries: []string{""}}), "v.entries: "},
		{compareSealed(queues{map[string][]int{"a": {2, 1}}}, queues{map[string][]int{"a": {1, 2}}}), "v.byName[][0]: "},
		{compareSealed(queues{map[string][]int{"a": {}}}, queues{}), "v.byName: "},
		{compareSealed(indexed{counts: map[string]int{"a": 0}}, indexed{}), "v.counts: "},
		{compareSealed(indexed{queue: []int{2, 1}}, indexed{queue: []int{1, 2}}), "v.queue[0]: "},
	} {
		t.Run(c.want, func(t *testing.T) { wantError(t, c.err, c.want) })
	}
}

// glossary builds its index on first use, and when it is decoded.
type glossary struct {
	Words  []string
	sorted []string
	extra  []string
}

func (g *glossary) MarshalJSON() ([]byte, error) {
	return json.Marshal(slices.Concat(g.Words, g.extra))
}

func TestIndexMayBeBuiltEarlyIfTheEncodingStaysTheSame(t *testing.T) {
	words, rules := []string{"a"}, Rules{Level: Equivalent}
	_, err := rules.Compare(&glossary{Words: words}, &glossary{Words: words, sorted: words})
	wantError(t, err, "")
	_, err = rules.Compare(&glossary{Words: words}, &glossary{Words: words, extra: words})
	wantError(t, err, "another encoding")
}

func TestLongListDoesNotOverflowTheStack(t *testing.T) {
	a, b := list.New(), list.New()
	for i := range maxDepth {
		a.PushBack(i)
		b.PushBack(i)
	}
	wantError(t, compareSealed(a, b), "")
	b.MoveToBack(b.Back().Prev())
	wantError(t, compareSealed(a, b), "v[].Value: ")
}
