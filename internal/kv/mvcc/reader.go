package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/keyrange"
)

// Change is one version of a key: a put, or a delete if Version is 0.
type Change struct {
	Key, Value []byte
	Revision
	Meta

	// Replaced is the revision of the key's previous version, or zero if that is unknown. It is not stored.
	Replaced Revision

	omitted int // length of the value if it was not read
}

// ValueLen returns the length of the value, even if the value was not read.
func (c *Change) ValueLen() int { return len(c.Value) + c.omitted }

// Size returns the length of the key plus that of the value, even if the value was not read.
func (c *Change) Size() int64 { return int64(len(c.Key) + c.ValueLen()) }

// Detail says whether a read returns values, or only keys.
type Detail bool

// With KeysOnly, a [Reader] may leave out the field Value of a [Change].
const (
	KeysOnly   Detail = false
	WithValues Detail = true
)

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

// Export converts the change to etcd's format without copying its key and value. It overwrites kv, to which the result
// points.
func (c *Change) Export(kv *mvccpb.KeyValue) etcdsnap.Change {
	kv.Key, kv.Value, kv.ModRevision = c.Key, c.Value, c.Main
	kv.CreateRevision, kv.Version, kv.Lease = c.Create, c.Version, c.Lease
	return etcdsnap.Change{KeyValue: kv, Sub: c.Sub}
}

// Reader reads the versions of keys from a database. Its iterators may see versions
// that are newer than the requested revision; these are skipped, so reads are
// consistent without a lock. The slices that it returns are valid until its next call.
// Only one goroutine may use it.
type Reader struct {
	DB      *pebble.DB
	Summary *Summary // of DB; may be nil
	Indexed bool     // the index of DB was complete before the reader opened its iterators
	OnDisk  bool     // read only flushed tables, and expect most keys to be absent
	Buffers

	point  *pebble.Iterator // used by Get; opened on first use
	cursor Cursor
	values ScanValues // of the cursor's iterator
	work   int        // of all scans since the last yield; see WorkPerYield
}

// Buffers holds scratch space for keys, which a [Reader] reuses between calls.
type Buffers struct {
	seek, lower, upper []byte
	user               []byte // unescaped user key
	listed             []byte // keys for the summary
}

// maxBuffers is the total capacity, in bytes, above which [Buffers.Trim] frees the
// buffers.
const maxBuffers = 64 << 10

// Trim drops the buffers if they are large.
func (b *Buffers) Trim() {
	if cap(b.seek)+cap(b.lower)+cap(b.upper)+cap(b.user)+cap(b.listed) > maxBuffers {
		*b = Buffers{}
	}
}

// Close closes the reader's iterators, and ends its scan. The reader can be used again
// afterwards, and then sees what was written in the meantime.
func (r *Reader) Close() error {
	err := r.values.Close()
	for _, it := range [...]*pebble.Iterator{r.point, r.cursor.it} {
		if it != nil {
			err = cmp.Or(it.Close(), err)
		}
	}
	r.point, r.cursor = nil, Cursor{}
	return err
}

// spaceFor returns the prefix byte of the Pebble keyspace to read. It picks the cheaper keys-only index if the index is
// available and no values are needed.
func (r *Reader) spaceFor(d Detail) byte {
	if r.Indexed && d == KeysOnly {
		return indexSpace
	}
	return keySpace
}

// Bounds returns the Pebble key bounds for scanning s. They are in the keys-only index if d is KeysOnly and that index
// is complete. s must not be a single key.
func (r *Reader) Bounds(s keyrange.Span, d Detail) (lower, upper []byte) {
	return appendBounds(nil, nil, r.spaceFor(d), s)
}

// Get returns the newest version of key at or before a revision. ok is false if the
// key did not exist then.
func (r *Reader) Get(key []byte, at Revision) (c Change, ok bool, err error) {
	return r.Find(key, at, WithValues)
}

// Find is like [Reader.Get], but d selects whether the value is needed.
func (r *Reader) Find(key []byte, at Revision, d Detail) (c Change, ok bool, err error) {
	if r.point == nil {
		r.point, err = r.DB.NewIter(&pebble.IterOptions{OnlyReadGuaranteedDurable: r.OnDisk, UseL6Filters: r.OnDisk})
	}
	if err == nil {
		r.seek = AppendSuffix(AppendPrefix(r.seek[:0], key), at)
		r.seek[0] = r.spaceFor(d)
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

// Previous returns a copy of the key-value pair for c.Key at revision c.Main-1, or nil if the key did not exist then.
func (r *Reader) Previous(c *Change) (_ *mvccpb.KeyValue, err error) {
	if c.Replaced.Main == 0 || c.Replaced.Main == c.Main {
		prev, ok, err := r.Get(c.Key, Revision{Main: c.Main - 1, Sub: Newest})
		if !ok {
			return nil, err
		}
		return prev.KeyValue(), nil
	}
	// Use Pebble's Get, which stops at the level that has this exact key version. An iterator would read a block from
	// each level that has any version of the key.
	r.seek = AppendSuffix(AppendPrefix(r.seek[:0], c.Key), c.Replaced)
	stored, closer, err := r.DB.Get(r.seek)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil // the version is purged
	}
	if err != nil {
		return nil, fmt.Errorf("read key %q: %w", c.Key, err)
	}
	defer func() { err = cmp.Or(closer.Close(), err) }() // only Close reports a failure to read a blob file
	prev := Change{Key: c.Key, Revision: c.Replaced}
	if err := prev.SetStored(stored); err != nil || prev.Deleted() {
		return nil, err
	}
	return prev.KeyValue(), nil
}

// LoadValue fills in c.Value if c came from a keys-only scan that left it out.
func (r *Reader) LoadValue(c *Change) error {
	if c.omitted == 0 {
		return nil
	}
	whole, _, err := r.Get(c.Key, c.Revision)
	if err != nil {
		return err
	}
	if whole.Revision != c.Revision {
		return fmt.Errorf("damaged store: the index has key %q at revision %d, but that version is missing", c.Key, c.Main)
	}
	c.Value, c.omitted = whole.Value, 0
	return nil
}

// Decode decodes the key version or the index entry at the iterator's position.
func (r *Reader) Decode(it *pebble.Iterator) (Change, error) {
	return r.DecodeWith(it, (*pebble.Iterator).ValueAndErr)
}

// DecodeWith is like [Reader.Decode], but gets the stored value from fetch, which usually is [ScanValues.Value].
func (r *Reader) DecodeWith(it *pebble.Iterator, fetch func(*pebble.Iterator) ([]byte, error)) (c Change, err error) {
	if c.Key, c.Revision, err = r.DecodeKey(it); err != nil {
		return Change{}, err
	}
	stored, err := fetch(it)
	if err == nil {
		err = c.SetStored(stored)
	}
	if err != nil {
		return Change{}, err
	}
	if it.Key()[0] == indexSpace && !c.Deleted() {
		length, n := binary.Uvarint(c.Value)
		if n <= 0 || length > math.MaxInt32 {
			return Change{}, errInvalidValue(c.Key, c.Main)
		}
		c.Value, c.omitted = nil, int(length)
	}
	return c, nil
}

// DecodeKey returns the user key and the revision at the iterator's position.
func (r *Reader) DecodeKey(it *pebble.Iterator) (key []byte, at Revision, err error) {
	var ok bool
	if key, r.user, at, ok = SplitVersion(it.Key(), r.user); !ok {
		return nil, Revision{}, errNoVersion(it.Key())
	}
	return key, at, nil
}

// SetStored sets c.Meta and c.Value from the stored value of the key version c. c.Value aliases the input.
func (c *Change) SetStored(stored []byte) error {
	var ok bool
	if c.Meta, c.Value, ok = SplitValue(stored, c.Main); !ok {
		return errInvalidValue(c.Key, c.Main)
	}
	return nil
}

func errInvalidValue(key []byte, main int64) error {
	return fmt.Errorf("damaged store: invalid value of key %q at revision %d", key, main)
}

func errNoVersion(key []byte) error {
	return fmt.Errorf("damaged store: %x is not the key of a version", key)
}

// VisitEntries iterates over the database entries in [lower, upper), calling visit until it returns false or an error.
// The callback must advance the iterator itself.
func VisitEntries(r pebble.Reader, lower, upper []byte, visit func(*pebble.Iterator) (more bool, err error)) (err error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	for it.First(); it.Valid(); {
		if more, err := visit(it); err != nil || !more {
			return err
		}
	}
	return it.Error()
}
