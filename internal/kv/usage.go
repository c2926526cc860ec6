package kv

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Usage is the size of a set of keys. Bytes are the lengths of keys and values, before compression.
type Usage struct {
	Keys  int64 `json:"keys"`  // keys that exist
	Bytes int64 `json:"bytes"` // of those keys and their current values

	HistoryVersions int64 `json:"history_versions"` // earlier versions and deletions that are not compacted yet
	HistoryBytes    int64 `json:"history_bytes"`    // of those versions
}

func (u *Usage) add(v Usage) {
	u.Keys += v.Keys
	u.Bytes += v.Bytes
	u.HistoryVersions += v.HistoryVersions
	u.HistoryBytes += v.HistoryBytes
}

// PrefixUsage is the size of the keys with a prefix, broken down by their next path element; see [ChildUsage].
type PrefixUsage struct {
	Revision int64
	Total    Usage
	Children []ChildUsage // the largest children by the sum of Bytes and HistoryBytes, in descending order

	OtherChildren int64 // number of children that are not listed
	Others        Usage // of those children
}

// ChildUsage is the size of one child of a prefix. A child is a longer prefix that ends with the next slash, or a
// single key that has no further slash.
type ChildUsage struct {
	Name     []byte // including the parent's prefix
	IsPrefix bool
	Usage
}

const (
	// maxChildName is the length of the longest name that Store.Usage lists. It bounds the size of the result.
	maxChildName = 4 << 10
	// usagePauses is the longest total time for which one scan pauses in favour of writes.
	usagePauses = 20 * time.Second
)

// Usage measures the keys with a prefix at the current revision, and lists up to limit children of the prefix. It
// reads all versions of these keys, and pauses now and then while keys are being written. Concurrent calls run one
// after the other. The errors are [ErrClosed], and those of ctx and of the disk.
func (s *Store) Usage(ctx context.Context, prefix []byte, limit int) (PrefixUsage, error) {
	if err := s.measuring.Acquire(ctx, 1); err != nil {
		return PrefixUsage{}, err
	}
	defer s.measuring.Release(1)
	h, err := engineOf(s).Acquire()
	if err != nil {
		return PrefixUsage{}, err
	}
	defer h.Release()
	return scanUsage(ctx, h.Database, h.State.Load(), prefix, limit)
}

// scanUsage measures the keys with a prefix at the revision st.Current. The caller must acquire the database d before
// loading st, and hold it until scanUsage returns. Otherwise a compaction could delete key versions that the scan
// needs.
func scanUsage(ctx context.Context, d *engine.Database, st *engine.State, prefix []byte, limit int) (PrefixUsage, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer d.AfterRetired(cancel)() // closing or replacing the database waits for the scan

	t := usageTally{PrefixUsage: PrefixUsage{Revision: st.Current}, prefixLen: len(prefix), limit: max(limit, 0)}
	pace := d.PaceScan(usagePauses)
	reader := mvcc.Reader{Indexed: d.Index.Complete()}
	lower, upper := reader.Bounds(keyrange.Prefix(prefix), mvcc.KeysOnly)
	err := scanVersionsBetween(ctx, d.DB, lower, upper, st.Current, st.Compacted, func(c mvcc.Change, isReadable bool) error {
		if isReadable {
			t.addVersion(&c)
		}
		pace(mvcc.BatchBytes(c.Key, c.Value))
		return nil
	})
	if err != nil {
		return PrefixUsage{}, err
	}
	t.endChild()
	return t.PrefixUsage, nil
}

// usageTally computes a PrefixUsage from key versions, which must be sorted by key and then from newest to oldest. That
// order lets it count one sub-prefix (child) at a time.
type usageTally struct {
	PrefixUsage
	prefixLen, limit int
	key              []byte     // of the previous version
	child            ChildUsage // the child that is being counted
}

func (t *usageTally) addVersion(c *mvcc.Change) {
	name, slash := c.Key, bytes.IndexByte(c.Key[t.prefixLen:], '/')
	if slash >= 0 {
		name = name[:t.prefixLen+slash+1]
	}
	if !bytes.Equal(name, t.child.Name) {
		t.endChild()
		t.child = ChildUsage{Name: append(t.child.Name[:0], name...), IsPrefix: slash >= 0}
	}
	if c.Deleted() || bytes.Equal(c.Key, t.key) {
		t.child.add(Usage{HistoryVersions: 1, HistoryBytes: c.Size()})
	} else {
		t.child.add(Usage{Keys: 1, Bytes: c.Size()})
	}
	t.key = append(t.key[:0], c.Key...)
}

// endChild adds the usage of the sub-prefix or key that was just counted to the result.
func (t *usageTally) endChild() {
	child := t.child
	if child.Usage == (Usage{}) {
		return
	}
	t.Total.add(child.Usage)
	at, _ := slices.BinarySearchFunc(t.Children, child, largestFirst)
	if at == t.limit || len(child.Name) > maxChildName {
		t.omit(child)
		return
	}
	if len(t.Children) == t.limit {
		t.omit(t.Children[t.limit-1])
		t.Children = t.Children[:t.limit-1]
	}
	child.Name = bytes.Clone(child.Name)
	t.Children = slices.Insert(t.Children, at, child)
}

func (t *usageTally) omit(child ChildUsage) {
	t.OtherChildren++
	t.Others.add(child.Usage)
}

func largestFirst(a, b ChildUsage) int {
	return cmp.Or(cmp.Compare(b.Bytes+b.HistoryBytes, a.Bytes+a.HistoryBytes), bytes.Compare(a.Name, b.Name))
}
