package engine

import (
	"bytes"
	"context"
	"math"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// This file and the other view*.go files read keys as of one revision, and execute etcd's range requests. While a
// command is applied, they also see the changes that are not written to the database yet.

// View reads a database as of one revision. In the applier it also sees the
// uncommitted changes of the current Apply call. Only one goroutine may use a view.
type View struct {
	mvcc.Reader
	uncommitted    *Pending  // uncommitted changes of the applier; nil for readers
	keys           keyCursor // the current scan
	Handle         Handle    // keeps the database open for a reader; zero for the applier
	Rev            int64     // newest main revision to read
	Compacted      int64     // lower revisions can't be read
	ReplyBytesLeft int64     // bytes of keys and values that still fit into the reply
	Memory         Allowance

	// Newest returns the Revision and Meta of a key's newest version, and reports whether the key exists. It is faster
	// than Lookup, but only the applier's view provides it.
	Newest func(key []byte) (mvcc.Change, bool, error)
}

// views is a pool of view objects, which lets reads reuse their buffers.
var views = sync.Pool{New: func() any { return &View{} }}

// OpenView returns a view of the current revision for a reader, who must release it.
func OpenView(e *Engine) (*View, error) {
	// Register as a reader before loading the compacted revision. If a compaction came earlier, this reader sees it and
	// refuses the compacted revisions. If it comes later, it waits for this reader before deleting anything.
	h, err := e.Acquire()
	if err != nil {
		return nil, err
	}
	v, st := views.Get().(*View), h.State.Load()
	*v = View{
		Reader: mvcc.Reader{DB: h.DB, Summary: h.Summary, Indexed: h.Index.Complete(), Buffers: v.Buffers},
		Handle: h, Rev: st.Current, Compacted: st.Compacted, ReplyBytesLeft: MaxReplyBytes,
		Memory: Allowance{Limit: math.MaxInt64},
	}
	return v, nil
}

// ViewWithPending returns a [View] for reads by commands that are being applied. It sees the database together with p,
// the changes that are not written to it yet.
func ViewWithPending(d *Database, p *Pending) View {
	return View{
		Reader:      mvcc.Reader{DB: d.DB, Summary: d.Summary},
		uncommitted: p, Memory: Allowance{Limit: math.MaxInt64},
	}
}

// Close closes the view's iterators, and ends its scan. The view can be used again afterwards.
func (v *View) Close() error {
	v.keys = keyCursor{}
	return v.Reader.Close()
}

// Release closes the view, releases its database, and returns the view to the pool. Any Change obtained from the view
// becomes invalid.
func (v *View) Release() error {
	err := v.Reader.Close()
	v.Handle.Release()
	v.Trim()
	*v = View{Reader: mvcc.Reader{Buffers: v.Buffers}}
	views.Put(v)
	return err
}

// Lookup returns the version of key as of revision rev, and whether the key exists
// then.
func (v *View) Lookup(key []byte, rev int64, d mvcc.Detail) (mvcc.Change, bool, error) {
	if v.uncommitted != nil {
		if c := v.uncommitted.VersionAt(key, rev); c != nil {
			return *c, !c.Deleted(), nil
		}
	}
	return v.Find(key, mvcc.Revision{Main: rev, Sub: mvcc.Newest}, d)
}

// Each calls visit for each key in s as of revision rev, in order, until visit returns false or an error. visit must
// not retain its argument.
func (v *View) Each(ctx context.Context, s keyrange.Span, rev int64, d mvcc.Detail, visit func(*mvcc.Change) (bool, error)) error {
	if s.Single {
		var exists bool
		var err error
		if v.keys.Change, exists, err = v.Lookup(s.From, rev, d); err == nil && exists {
			_, err = visit(&v.keys.Change)
		}
		return err
	}
	db, rest := v.Handle.Database, s // db is nil in the applier, whose uncommitted changes are not in db.Hot
	var first []*mvcc.Change
	if db != nil {
		first, rest = db.Hot.Find(s, rev)
	}
	n, size := len(first), 0
	for _, c := range first {
		v.keys.Change, size = *c, size+len(c.Key)+len(c.Value)
		if more, err := visit(&v.keys.Change); err != nil || !more {
			return err
		}
	}
	if rest.Empty() {
		return nil
	}
	keys := v.cursor(ctx, rest, rev, d)
	for keys.next() {
		n, size = n+1, size+len(keys.Key)+keys.ValueLen()
		if more, err := visit(&keys.Change); err != nil || !more {
			return err
		}
	}
	if keys.stored.Err != nil || db == nil || d == mvcc.KeysOnly {
		return keys.stored.Err
	}
	return db.Hot.NoteScan(ctx, &v.Reader, s, rev, n, size)
}

// count returns the number of keys in the span as of revision rev.
func (v *View) count(ctx context.Context, s keyrange.Span, rev int64) (n int64, err error) {
	if s.Single || v.uncommitted != nil && v.uncommitted.Imported {
		err = v.Each(ctx, s, rev, mvcc.KeysOnly, func(*mvcc.Change) (bool, error) {
			n++
			return true, nil
		})
		return n, err
	}
	if v.uncommitted != nil && !s.Empty() {
		n = v.uncommitted.countChange(s, rev)
	}
	stored := v.Scan(ctx, s, rev, mvcc.KeysOnly)
	n += stored.Skip(math.MaxInt64)
	return n, stored.Err
}

// keyCursor iterates over the keys of a span that exist at a revision. It merges the keys in the
// database with the uncommitted changes, which take precedence.
type keyCursor struct {
	mvcc.Change // valid after next has returned true, until the next call

	stored      *mvcc.Cursor // its field Err says why the iteration ended
	ahead       bool         // stored is at a key that was not returned yet
	uncommitted *Pending
	changed     []int32 // the remaining keys of the span that have uncommitted changes
	rev         int64
}

// cursor returns a cursor before the first key of s, which must not be a single key. It ends the
// view's previous scan.
func (v *View) cursor(ctx context.Context, s keyrange.Span, rev int64, d mvcc.Detail) *keyCursor {
	v.keys = keyCursor{stored: v.Scan(ctx, s, rev, d), uncommitted: v.uncommitted, rev: rev}
	if v.uncommitted != nil && !s.Empty() {
		v.keys.changed = v.uncommitted.keysIn(s)
	}
	return &v.keys
}

// next moves to the next key. It returns false at the end of the span, and after an error.
func (c *keyCursor) next() bool {
	for {
		c.ahead = c.ahead || c.stored.Next()
		if len(c.changed) == 0 || c.stored.Err != nil {
			break
		}
		key := c.uncommitted.Changes[c.changed[0]].Key
		order := 1
		if c.ahead {
			order = bytes.Compare(c.stored.Key, key)
		}
		if order < 0 {
			break
		}
		c.changed = c.changed[1:]
		change := c.uncommitted.VersionAt(key, c.rev)
		if change == nil {
			continue // the key was changed only after rev
		}
		c.ahead = c.ahead && order > 0
		if !change.Deleted() {
			c.Change = *change
			return true
		}
	}
	found := c.ahead
	c.Change, c.ahead = c.stored.Change, false
	return found
}

// skip moves past the next n keys.
func (c *keyCursor) skip(n int64) {
	for ; n > 0 && (c.ahead || len(c.changed) > 0); n-- {
		if !c.next() {
			return
		}
	}
	c.stored.Skip(n)
}

// Allowance counts the bytes of memory that a request needs. Once Needed exceeds Limit, the request stops allocating
// but keeps counting, so that it can report how much it would have needed.
type Allowance struct {
	Limit, Needed int64

	// The ranges of a request share these blocks. Otherwise each short range would leave most of its own unused.
	slab  []mvccpb.KeyValue
	bytes Arena
}

// Take charges n bytes to the allowance, and reports whether the request is still within its limit.
func (a *Allowance) Take(n int) bool {
	a.Needed += int64(n)
	return !a.Exceeded()
}

// Exceeded reports whether the request needs more memory than it may use.
func (a *Allowance) Exceeded() bool { return a.Needed > a.Limit }
