package engine

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// This file frees the space of purged history. A purge only writes tombstones. The deleted versions stay on disk until
// a merge brings the two together, and without further writes Pebble would run no merge.
//
// Each tombstone records the size of what it deletes, and each table the sum for its tombstones. So the database itself
// says how much a merge would free, also after a restart, or when it was received as a snapshot.

const (
	// deletedShare decides when all tables are merged: once the deleted versions may take 1/deletedShare of the store.
	// Such a merge writes at most deletedShare times as many bytes as were deleted.
	deletedShare = 8
	// reclaimStep is about how many bytes are merged at once. It bounds the extra disk space, because old tables are
	// deleted only after their replacements are written. It also lets Pebble's own merges run between two steps.
	reclaimStep = 128 << 20
	// lastLevel is the number of Pebble's last level.
	lastLevel = 6
	// reclaimPause is the shortest time between two checks for deleted versions.
	reclaimPause = time.Second
	// reclaimRetry is the time after a failure until the next check.
	reclaimRetry = 30 * time.Second
)

// unmerged describes the deleted versions that are still in the tables of a database.
type unmerged struct {
	purgedTo int64         // the purge up to this compacted revision is included
	bytes    int64         // their size before compression
	newest   pebble.SeqNum // no tombstone has a higher sequence number
}

// reclaimLoop frees space after each purge, until the purger stops.
func (p *purger) reclaimLoop() {
	for done := int64(-1); ; {
		purgedTo, progressed := p.progress()
		if purgedTo == done {
			select {
			case <-progressed:
				continue
			case <-p.ctx.Done():
				return
			}
		}
		pause := reclaimPause
		if err := p.reclaim(purgedTo); err != nil { // backgroundError has handled a failed flush or merge
			pause = reclaimRetry
		} else {
			done = purgedTo
			p.reclaimedTo.Store(done)
		}
		if wait.Sleep(p.ctx, pause) != nil {
			return
		}
	}
}

// reclaim frees the space of the history up to revision purgedTo, as far as that is worth the work.
func (p *purger) reclaim(purgedTo int64) error {
	e, d := p.e, p.database
	u, err := p.measureUnmerged(purgedTo)
	if err != nil {
		return err
	}
	if m := d.Metrics(); u.bytes > (LiveBytes(m)-Garbage(m))/deletedShare {
		// A merge must keep the versions that an open Pebble snapshot can read, and no later merge would return to them.
		for s := d.Metrics().Snapshots; s.Count > 0 && s.EarliestSeqNum <= u.newest; s = d.Metrics().Snapshots {
			if err := wait.Sleep(p.ctx, reclaimPause); err != nil {
				return err
			}
		}
		if err := d.mergeAll(p.ctx); err != nil {
			return err
		}
		if _, err := p.measureUnmerged(purgedTo); err != nil {
			return err
		}
	}
	return e.startBlobRewrites(d)
}

// measureUnmerged flushes the tombstones of a purge, adds up those of all tables, and stores the result in p.unmerged.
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
			if level == lastLevel || props.NumDeletions == 0 { // a merge doesn't rewrite the last level alone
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

// HistoryBound estimates how many bytes of the tables and blob files may belong to compacted history, at most. ok is
// false if that is not known yet.
func (d *Database) HistoryBound(m *pebble.Metrics) (n int64, ok bool) {
	compacted := d.State.Load().Compacted
	if compacted <= 0 {
		return 0, true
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
	err := d.mergeAll(ctx)
	if err == nil {
		err = e.RewriteBlobs(ctx, d)
	}
	return err
}

// mergeAll merges all flushed data into the last level, one range of keys at a time.
func (d *Database) mergeAll(ctx context.Context) error {
	levels, err := d.DB.SSTables()
	if err != nil {
		return err
	}
	var newest pebble.SeqNum
	for _, t := range slices.Concat(levels...) {
		newest = max(newest, t.LargestSeqNum)
	}
	defer d.scheduler.holdRound()()
	bounds := stepBounds(levels[lastLevel], d.Metrics())
	for i := 1; i < len(bounds) && err == nil; i++ {
		// A step merges whole tables, and so may also do the work of the next steps. Skip those. They would rewrite the
		// same part of the last level again, only for the few keys that were written meanwhile.
		if levels, err = d.DB.SSTables(pebble.WithKeyRangeFilter(bounds[i-1], bounds[i])); err != nil {
			break
		}
		isOld := func(t pebble.SSTableInfo) bool { return t.SmallestSeqNum <= newest }
		if slices.ContainsFunc(slices.Concat(levels[:lastLevel]...), isOld) {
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

// LiveBytes returns the size of the tables and blob files in use.
func LiveBytes(m *pebble.Metrics) int64 {
	return int64(m.Table.Local.LiveSize + m.BlobFiles.Local.LiveSize)
}
