package watch

import (
	"slices"
	"sort"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// commit holds the changes of one Apply call, in order. It is immutable once it has been dispatched to the watches.
type commit struct {
	events []event // not empty; only complete revisions
	bytes  int     // approximate memory use
}

// event is one change of a key. Its protobuf messages are cached, so that all watches
// share them.
type event struct {
	mvcc.Change
	plain    atomic.Pointer[mvccpb.Event]
	withPrev atomic.Pointer[mvccpb.Event]
}

// EventBytes is the approximate memory use of an event without its key and value,
// including the cached messages.
const EventBytes = 308

// newCommit makes a deep copy of the changes, because their byte slices are reused after Apply returns.
func newCommit(changes []mvcc.Change) *commit {
	p := &commit{events: make([]event, len(changes))}
	n := commitBytes(changes)
	bytes := make([]byte, 0, n-len(changes)*EventBytes)
	keep := func(b []byte) []byte {
		at := len(bytes)
		bytes = append(bytes, b...)
		return bytes[at:len(bytes):len(bytes)]
	}
	for i := range changes {
		e := &p.events[i]
		e.Change = changes[i]
		e.Key, e.Value = keep(e.Key), keep(e.Value)
	}
	p.bytes = n
	return p
}

// commitBytes returns the approximate memory, in bytes, needed to keep these changes for
// watches.
func commitBytes(changes []mvcc.Change) int {
	n := len(changes) * EventBytes
	for i := range changes {
		n += len(changes[i].Key) + len(changes[i].Value)
	}
	return n
}

func (c *commit) last() int64 { return c.events[len(c.events)-1].Main }

// from returns the index of the first event at revision rev or later.
func (c *commit) from(rev int64) int {
	return sort.Search(len(c.events), func(i int) bool { return c.events[i].Main >= rev })
}

func (e *event) size() int { return len(e.Key) + len(e.Value) + EventBytes }

// message returns the event for watches without PrevKV.
func (e *event) message() *mvccpb.Event {
	if ev := e.plain.Load(); ev != nil {
		return ev
	}
	ev := &mvccpb.Event{Type: mvccpb.Event_PUT, Kv: &mvccpb.KeyValue{Key: e.Key, ModRevision: e.Main}}
	if e.Deleted() {
		ev.Type = mvccpb.Event_DELETE
	} else {
		ev.Kv.Value, ev.Kv.CreateRevision, ev.Kv.Version, ev.Kv.Lease = e.Value, e.Create, e.Version, e.Lease
	}
	if !e.plain.CompareAndSwap(nil, ev) {
		return e.plain.Load()
	}
	return ev
}

// tail is an in-memory buffer of the store's newest changes, shared by all watches. It
// holds every revision r with tail.dropped < r <= tail.last, except those that the queue has skipped.
type tail struct {
	commits       []*commit
	bytes         int
	dropped, last int64
	skipped       int64 // the last revision that the queue has skipped
}

func (t *tail) reset(last int64) {
	*t = tail{dropped: last, last: last}
}

// add buffers c, the changes of one Apply call. It then evicts the oldest changes until the buffer fits in limit bytes,
// but always keeps c.
func (t *tail) add(c *commit, limit int) {
	t.commits, t.bytes, t.last = append(t.commits, c), t.bytes+c.bytes, c.last()
	for len(t.commits) > 1 && t.bytes > limit {
		oldest := t.commits[0]
		t.commits[0] = nil
		t.commits, t.bytes, t.dropped = t.commits[1:], t.bytes-oldest.bytes, oldest.last()
	}
}

// indexOf returns the index of the first element of t.commits that has a change at
// revision rev or later.
func (t *tail) indexOf(rev int64) int {
	return sort.Search(len(t.commits), func(i int) bool { return t.commits[i].last() >= rev })
}

// since returns the buffered changes from revision rev on, one element per Apply call,
// and the last revision that they cover. It stops once the result holds at least the
// given number of events.
func (t *tail) since(rev int64, events int) (commits []*commit, through int64) {
	i := t.indexOf(rev)
	j, n := i, 0
	for ; j < len(t.commits) && n < events; j++ {
		n += len(t.commits[j].events)
	}
	if commits = slices.Clone(t.commits[i:j]); j < len(t.commits) {
		return commits, commits[len(commits)-1].last()
	}
	return commits, t.last
}
