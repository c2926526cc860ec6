package mvcc

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Change is one version of a key: a put, or a delete if Version is 0.
type Change struct {
	Key, Value []byte
	Revision
	Meta
}

// Deleted reports whether the change deleted the key.
func (c *Change) Deleted() bool { return c.Version == 0 }

// KeyValue returns a copy of the change.
func (c *Change) KeyValue() *mvccpb.KeyValue {
	return &mvccpb.KeyValue{
		Key:            bytes.Clone(c.Key),
		CreateRevision: c.Create,
		ModRevision:    c.Main,
		Version:        c.Version,
		Value:          bytes.Clone(c.Value),
		Lease:          c.Lease,
	}
}

// Reader reads the versions of keys from a database. Its iterators may see versions
// that are newer than the requested revision; these are skipped, so reads are
// consistent without a lock. The slices that it returns are valid until its next call.
// Only one goroutine may use it.
type Reader struct {
	DB     *pebble.DB
	OnDisk bool // read only flushed tables, and expect most keys to be absent
	Buffers

	point *pebble.Iterator // used by Get; opened on first use
}

// Buffers holds scratch space for keys, which a [Reader] reuses between calls.
type Buffers struct {
	seek, lower, upper []byte
	user               []byte // unescaped user key
}

// maxBuffers is the total capacity, in bytes, above which [Buffers.Trim] frees the
// buffers.
const maxBuffers = 64 << 10

// Trim drops the buffers if they are large.
func (b *Buffers) Trim() {
	if cap(b.seek)+cap(b.lower)+cap(b.upper)+cap(b.user) > maxBuffers {
		*b = Buffers{}
	}
}

// Close closes the iterator of Get. The reader can be used again afterwards, and then
// sees what was written in the meantime.
func (r *Reader) Close() error {
	if r.point == nil {
		return nil
	}
	err := r.point.Close()
	r.point = nil
	return err
}

// Get returns the newest version of key at or before a revision. ok is false if the
// key did not exist then.
func (r *Reader) Get(key []byte, at Revision) (c Change, ok bool, err error) {
	if r.point == nil {
		r.point, err = r.DB.NewIter(&pebble.IterOptions{OnlyReadGuaranteedDurable: r.OnDisk, UseL6Filters: r.OnDisk})
	}
	if err == nil {
		r.seek = AppendSuffix(AppendPrefix(r.seek[:0], key), at)
		if r.point.SeekPrefixGE(r.seek) {
			c, err = r.Decode(r.point)
		} else {
			err = r.point.Error()
		}
	}
	if err != nil {
		return Change{}, false, fmt.Errorf("read key %q: %w", key, err)
	}
	return c, !c.Deleted(), nil
}

// Decode decodes the version at the iterator's position.
func (r *Reader) Decode(it *pebble.Iterator) (c Change, err error) {
	var ok bool
	if c.Key, r.user, c.Revision, ok = SplitVersion(it.Key(), r.user); !ok {
		return Change{}, fmt.Errorf("damaged store: %x is not the key of a version", it.Key())
	}
	stored, err := it.ValueAndErr()
	if err != nil {
		return Change{}, err
	}
	if c.Meta, c.Value, ok = SplitValue(stored, c.Main); !ok {
		return Change{}, fmt.Errorf("damaged store: invalid value of key %q at revision %d", c.Key, c.Main)
	}
	return c, nil
}

// Cursor iterates over the keys of a span that exist at a revision.
type Cursor struct {
	Change      // valid if OK
	OK     bool // false at the end, and after an error
	Err    error

	r    *Reader
	it   *pebble.Iterator
	main int64
}

// Scan returns a cursor at the first key of the span that exists at a main revision.
// The caller must close it. The span must not be a single key.
func (r *Reader) Scan(s Span, main int64) (Cursor, error) {
	r.lower, r.upper = s.appendBounds(r.lower[:0], r.upper[:0])
	it, err := r.DB.NewIter(&pebble.IterOptions{LowerBound: r.lower, UpperBound: r.upper}) // NewIter copies the bounds
	if err != nil {
		return Cursor{}, fmt.Errorf("scan from %q: %w", s.From, err)
	}
	c := Cursor{r: r, it: it, main: main}
	it.First()
	c.skipToLive()
	return c, nil
}

// Close closes the cursor.
func (c *Cursor) Close() error { return c.it.Close() }

// Next moves the cursor to the next key.
func (c *Cursor) Next() {
	if c.OK {
		c.skipKey()
		c.skipToLive()
	}
}

// skipToLive moves forward to the next version that is current at the cursor's revision
// and not a tombstone. It does not move if the iterator is already at such a version.
func (c *Cursor) skipToLive() {
	c.OK = false
	for c.it.Valid() {
		if c.Change, c.Err = c.r.Decode(c.it); c.Err != nil {
			return
		}
		switch {
		case c.Main > c.main:
			c.skipNewer()
		case c.Deleted():
			c.skipKey()
		default:
			c.OK = true
			return
		}
	}
	c.Err = c.it.Error()
}

// skipNewer skips the versions of the current key that are newer than the cursor's
// revision. It tries Next before seeking, because during a large range delete each key
// has only its tombstone to skip.
func (c *Cursor) skipNewer() {
	c.r.seek = AppendSuffix(append(c.r.seek[:0], prefixOf(c.it.Key())...), Revision{Main: c.main, Sub: Newest})
	if c.it.Next() && bytes.Compare(c.it.Key(), c.r.seek) < 0 {
		c.it.SeekGE(c.r.seek)
	}
}

// skipKey skips the remaining versions of the current key. It tries Next before seeking,
// because most keys have few versions.
func (c *Cursor) skipKey() {
	prefix := append(c.r.seek[:0], prefixOf(c.it.Key())...)
	c.r.seek = prefix
	if c.it.Next() && len(c.it.Key()) > len(prefix) && bytes.HasPrefix(c.it.Key(), prefix) {
		c.it.NextPrefix()
	}
}

// VisitEntries calls visit for each entry of a database with lower <= key < upper, until
// it returns false or an error. visit must move the iterator forward.
func VisitEntries(r pebble.Reader, lower, upper []byte, visit func(*pebble.Iterator) (more bool, err error)) (err error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() {
		if cerr := it.Close(); err == nil {
			err = cerr
		}
	}()
	for it.First(); it.Valid(); {
		if more, err := visit(it); err != nil || !more {
			return err
		}
	}
	return it.Error()
}
