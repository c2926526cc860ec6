package engine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/wait"
)

// This file frees the space of purged history. A purge only writes tombstones. The deleted versions stay on disk until
// a merge brings the two together, and without further writes Pebble would run no merge.
//
// Each tombstone records the size of the version that it deletes, and each table records the sum of these sizes. So the
// space that a merge would free is also known after a restart, and in a database that was received as a snapshot.

const (
	// deletedShare says when all tables are merged: once the deleted versions may take 1/deletedShare of the store.
	// Such a merge writes at most deletedShare times as many bytes as were deleted.
	deletedShare = 8
	// reclaimStep is about how many bytes are merged at once. It bounds the extra disk space, because old tables are
	// deleted only after their replacements are written. It also lets Pebble's own merges run between two steps.
	reclaimStep = 128 << 20
	// lastLevel is the number of Pebble's last level.
	lastLevel = 6
	// reclaimPause is the shortest time between two checks for deleted versions.
	reclaimPause = time.Second
	// longPause is the time until the next check after a failure, and while purges delete less than smallPurge bytes.
	longPause  = 30 * time.Second
	smallPurge = 1 << 20
)

// unmerged describes the deleted versions that are still in the tables of a database.
type unmerged struct {
	purgedTo int64         // the compacted revision of the last purge that was counted
	bytes    int64         // their size before compression
	newest   pebble.SeqNum // no tombstone has a higher sequence number
}

// reclaimLoop frees space after each purge, until the purger stops. Only a compaction causes a purge, so the records of
// revoked leases stay in the tables until the next compaction, or until further writes make Pebble merge them.
func (p *purger) reclaimLoop() {
	for p.progressed.Await(p.ctx, wait.NoTimeout, func() bool { return p.purgedTo.Load() != p.reclaimedTo.Load() }) {
		purgedTo := p.purgedTo.Load()
		atStart := p.reclaimedTo.Load() < 0
		p.deleted.Store(0)
		err := p.reclaim(purgedTo) // backgroundError has handled a failed flush or merge
		if err == nil {
			p.reclaimedTo.Store(purgedTo)
		}
		// p.reclaim flushes the memtable and may rewrite all tables, which leaves the block cache cold. So wait for
		// longPause before the next call, unless purges delete at least smallPurge bytes meanwhile.
		for range longPause / reclaimPause {
			if wait.Sleep(p.ctx, reclaimPause) != nil {
				return
			}
			if err == nil && (atStart || p.deleted.Load() >= smallPurge) {
				break
			}
		}
	}
}

// reclaim frees the space of the history up to revision purgedTo, as far as that is worth the work. It loads the
// properties of all tables up to three times, because the tables may change during each wait and merge.
func (p *purger) reclaim(purgedTo int64) error {
	e, d := p.e, p.database
	u, err := p.measureUnmerged(purgedTo)
	if err != nil {
		return err
	}
	if m := d.Metrics(); u.bytes > (LiveBytes(m)-Garbage(m))/deletedShare {
		// A merge must keep the versions that an open Pebble snapshot can read, so wait until that snapshot is closed.
		for s := d.Metrics().Snapshots; s.Count > 0 && s.EarliestSeqNum <= u.newest; s = d.Metrics().Snapshots {
			if err := wait.Sleep(p.ctx, reclaimPause); err != nil {
				return err
			}
		}
		if err := e.mergeAll(p.ctx, d); err != nil {
			return err
		}
		if _, err := p.measureUnmerged(purgedTo); err != nil {
			return err
		}
	}
	return e.startBlobRewrites(d)
}

// measureUnmerged flushes the tombstones of a purge, and adds up the sizes that the tombstones of all tables record.
// It also stores the result in p.unmerged.
func (p *purger) measureUnmerged(purgedTo int64) (*unmerged, error) {
	if err := p.e.FlushPaced(p.database); err != nil {
		return nil, err
	}
	levels, err := p.database.DB.SSTables(pebble.WithProperties())
	if err != nil {
		return nil, err
	}
	u := &unmerged{purgedTo: purgedTo}
	var unsized, entries uint64
	lower, upper := mvcc.VersionBounds()
	for level, tables := range levels {
		for _, t := range tables {
			props := t.Properties
			hasVersions := bytes.Compare(t.Smallest.UserKey, upper) < 0 && bytes.Compare(t.Largest.UserKey, lower) >= 0
			if hasVersions {
				entries += props.NumEntries - props.NumDeletions
			}
			if props.NumDeletions == 0 || level == lastLevel && keyToForceMerge(t) == nil {
				continue
			}
			u.bytes += int64(props.RawPointTombstoneKeySize + props.RawPointTombstoneValueSize)
			u.newest = max(u.newest, t.LargestSeqNum)
			if hasVersions {
				unsized += props.NumDeletions - props.NumRangeDeletions - props.NumSizedDeletions
			}
		}
	}
	// The tombstones of earlier releases have no size. Assume that they delete versions of the average size.
	u.bytes += int64(unsized) * (LiveBytes(p.database.Metrics()) / int64(entries+1))
	p.unmerged.Store(u)
	return u, nil
}

// historyBound estimates how many bytes of the tables and blob files may belong to compacted history, at most. ok is
// false if that is not known yet.
func (d *Database) historyBound(m *pebble.Metrics) (n int64, ok bool) {
	compacted := d.State.Load().Compacted
	if compacted <= 0 {
		return 0, true
	}
	if d.purger == nil { // the database is that of a snapshot
		return 0, false
	}
	u := d.purger.unmerged.Load()
	if u == nil || u.purgedTo < compacted {
		return 0, false
	}
	return u.bytes + int64(m.BlobFiles.ValueSize-m.BlobFiles.ReferencedValueSize), true
}

// Reclaim frees the space of all purged history without pauses, however little it is. It returns context.Canceled if
// Restore replaces d meanwhile. Continuing would keep d on disk beside the new database, and could fill the disk.
func (e *Engine) Reclaim(ctx context.Context, d *Database) error {
	defer d.Hurry()()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		e.retryOften(ctx, d) // otherwise the merge could wait a long time behind one that has failed on a full disk
		cancel()
	}()
	err := e.mergeAll(ctx, d)
	if err == nil {
		err = e.RewriteBlobs(ctx, d)
	}
	return err
}

// mergeAll merges all flushed data into the last level, one range of keys at a time.
func (e *Engine) mergeAll(ctx context.Context, d *Database) error {
	if err := e.forceMerges(d); err != nil {
		return err
	}
	levels, err := d.DB.SSTables()
	if err != nil {
		return err
	}
	var newest pebble.SeqNum
	for _, t := range slices.Concat(levels...) {
		newest = max(newest, t.LargestSeqNum)
	}
	defer d.scheduler.beginFullMerge()()
	bounds := stepBounds(levels[lastLevel], d.Metrics())
	for i := 1; i < len(bounds) && err == nil; i++ {
		// A step merges whole tables, and so may also do the work of the next steps. Skip those. They would rewrite the
		// same part of the last level again, only for the few keys that were written meanwhile.
		if levels, err = d.DB.SSTables(pebble.WithKeyRangeFilter(bounds[i-1], bounds[i])); err != nil {
			break
		}
		isOld := func(t pebble.SSTableInfo) bool { return t.SmallestSeqNum <= newest }
		if slices.ContainsFunc(slices.Concat(levels[:lastLevel]...), isOld) {
			d.flushPromptly() // Compact first waits for the flush of the keys in its range
			err = d.DB.Compact(ctx, bounds[i-1], bounds[i], true)
		}
	}
	if err != nil {
		return fmt.Errorf("merge the tables of database %s: %w", d.name, err)
	}
	return nil
}

// stepBounds returns ascending keys that divide a database into ranges of about reclaimStep bytes. tables are those of
// the last level, which has most of the data.
func stepBounds(tables []pebble.SSTableInfo, m *pebble.Metrics) [][]byte {
	weight := 1 + m.BlobFiles.LiveSize/(m.Table.Local.LiveSize+1) // a merge may also write the values in blob files again
	bounds, size := [][]byte{{0}}, uint64(0)
	for _, t := range tables {
		if size >= reclaimStep {
			bounds, size = append(bounds, bytes.Clone(t.Smallest.UserKey)), 0
		}
		size += t.Size * weight
	}
	return append(bounds, []byte{0xff})
}

// forceMerges makes the next merge rewrite the tables of the last level that have tombstones.
//
// If a Pebble snapshot is open during a merge, deleted versions can reach the last level together with their tombstones.
// Pebble rewrites such a table by itself only if a tenth of its entries are tombstones, however large the versions are.
func (e *Engine) forceMerges(d *Database) error {
	levels, err := d.DB.SSTables(pebble.WithProperties())
	if err != nil {
		return err
	}
	batch := d.DB.NewBatch()
	defer closeQuietly(batch)
	for _, t := range levels[lastLevel] {
		if key := keyToForceMerge(t); key != nil {
			err = cmp.Or(err, batch.Delete(key, nil))
		}
	}
	if err != nil || batch.Empty() {
		return err
	}
	return cmp.Or(d.apply(batch), e.FlushPaced(d))
}

// keyToForceMerge returns a key that lies within the table t, and that no version has. Deleting the key makes a merge
// rewrite t. The result is nil if t has no tombstones of a purge, or there is no such key.
func keyToForceMerge(t pebble.SSTableInfo) []byte {
	user, _, _, isVersion := mvcc.SplitVersion(t.Smallest.UserKey, nil)
	key := mvcc.AppendSuffix(mvcc.AppendPrefix(nil, user), mvcc.Revision{})
	inTable := bytes.Compare(t.Smallest.UserKey, key) <= 0 && bytes.Compare(key, t.Largest.UserKey) <= 0
	if t.Properties.NumSizedDeletions == 0 || !isVersion || !inTable {
		return nil
	}
	return key
}

// LiveBytes returns the size of the tables and blob files in use.
func LiveBytes(m *pebble.Metrics) int64 {
	return int64(m.Table.Local.LiveSize + m.BlobFiles.Local.LiveSize)
}
