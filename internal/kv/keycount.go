package kv

import (
	"bytes"
	"context"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// CountKeys returns the number of keys, including those that a migration has copied but not made visible yet. The
// first call after Open or Restore scans the keys. Later calls read nothing from disk.
func (s *Store) CountKeys(ctx context.Context) (int64, error) {
	h, err := engineOf(s).Acquire()
	if err != nil {
		return 0, err
	}
	defer h.Release()
	if h.FirstKeys.Load() == nil {
		st := h.State.Load()
		n, err := scanKeyCount(ctx, h.Database, st)
		if err != nil {
			return 0, err
		}
		h.FirstKeys.Store(new(n - st.KeyGrowth))
	}
	return *h.FirstKeys.Load() + h.State.Load().KeyGrowth, nil
}

// scanKeyCount counts the keys that d held when st was published.
func scanKeyCount(ctx context.Context, d *engine.Database, st *engine.State) (n int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer d.AfterRetired(cancel)() // closing or replacing the database waits for the scan

	pace, copied := d.PaceScan(usagePauses), st.Migration.Last
	reader := mvcc.Reader{Indexed: d.Index.Complete()}
	lower, upper := reader.Bounds(keyrange.Prefix(nil), mvcc.KeysOnly)
	key, first := []byte(nil), true
	err = scanVersionsBetween(ctx, d.DB, lower, upper, max(st.Current, copied.Revision), -1, func(c mvcc.Change, _ bool) error {
		pace(mvcc.BatchBytes(c.Key, c.Value))
		copiedLater := c.Main > st.Current && c.Main == copied.Revision && c.Sub > copied.Sub
		if !copiedLater && (first || !bytes.Equal(c.Key, key)) { // a key's newest version comes first
			if key, first = append(key[:0], c.Key...), false; !c.Deleted() {
				n++
			}
		}
		return nil
	})
	return n, err
}

// countKey updates the number of keys after a change of one key.
func (a *applier) countKey(existed, exists bool) {
	switch {
	case exists && !existed:
		a.keyGrowth++
	case existed && !exists:
		a.keyGrowth--
	}
}
