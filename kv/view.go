package kv

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// view reads a database as of one revision. In the applier it also sees the
// uncommitted changes of the current Apply call. Only one goroutine may use a view.
type view struct {
	mvcc.Reader
	uncommitted    *pending // uncommitted changes of the applier; nil for readers
	handle         dbHandle // keeps the database open for a reader; zero for the applier
	rev            int64    // newest main revision to read
	compacted      int64    // lower revisions can't be read
	replyBytesLeft int64    // bytes of keys and values that still fit into the reply
	memory         allowance
}

// views is a pool of view objects, which lets reads reuse their buffers.
var views = sync.Pool{New: func() any { return &view{} }}

// readView returns a view of the current revision for a reader, who must return it
// with recycle.
func readView(h dbHandle) *view {
	v, st := views.Get().(*view), h.state.Load()
	*v = view{
		Reader: mvcc.Reader{DB: h.db, Buffers: v.Buffers},
		handle: h, rev: st.current, compacted: st.compacted, replyBytesLeft: maxReplyBytes, memory: unlimited(),
	}
	return v
}

// recycle returns a closed view to the pool. Changes that it returned are invalid
// from then on.
func (v *view) recycle() {
	v.Trim()
	*v = view{Reader: mvcc.Reader{Buffers: v.Buffers}}
	views.Put(v)
}

// get returns the version of key as of revision rev, and whether the key exists
// then.
func (v *view) get(key []byte, rev int64) (mvcc.Change, bool, error) {
	if v.uncommitted != nil {
		if c := v.uncommitted.versionAt(key, rev); c != nil {
			return *c, !c.Deleted(), nil
		}
	}
	return v.Get(key, mvcc.Revision{Main: rev, Sub: mvcc.Newest})
}

// scan visits the existing keys of the span as of revision rev, in order, until
// visit returns false or an error. The argument of visit is valid during the call.
func (v *view) scan(s mvcc.Span, rev int64, visit func(mvcc.Change) (more bool, err error)) error {
	if s.Single {
		c, ok, err := v.get(s.From, rev)
		if err != nil || !ok {
			return err
		}
		_, err = visit(c)
		return err
	}
	if s.Empty() {
		return nil
	}
	c, err := v.Scan(s, rev)
	if err != nil {
		return err
	}
	err = v.merge(&c, s, rev, visit)
	if cerr := c.Close(); err == nil && cerr != nil {
		err = fmt.Errorf("scan from %q: %w", s.From, cerr)
	}
	return err
}

// merge visits, in order, the keys that c reads from the database and the keys in s that
// the current Apply call has changed in memory. The changes in memory take precedence.
func (v *view) merge(c *mvcc.Cursor, s mvcc.Span, rev int64, visit func(mvcc.Change) (bool, error)) error {
	var keys []int32
	if v.uncommitted != nil {
		keys = v.uncommitted.keysIn(s)
	}
	for c.OK || len(keys) > 0 {
		order := -1
		if len(keys) > 0 {
			order = 1
			if c.OK {
				order = bytes.Compare(c.Key, v.uncommitted.changes[keys[0]].Key)
			}
		}
		found := c.Change
		if order >= 0 {
			ours := v.uncommitted.versionAt(v.uncommitted.changes[keys[0]].Key, rev)
			keys = keys[1:]
			if ours != nil {
				found = *ours
			} else if order > 0 {
				continue // the key was changed only after rev
			}
		}
		if !found.Deleted() {
			if more, err := visit(found); err != nil || !more {
				return err
			}
		}
		if order <= 0 {
			c.Next()
		}
	}
	return c.Err
}
