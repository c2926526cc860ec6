package kv

import (
	"cmp"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// View implements [journal.Store].
func (j Journal) View(ctx context.Context, read func(context.Context, journal.View) error) error {
	return withSnapshot(j.s, func(d *engine.Database, sn pebble.Reader, st *engine.State) error {
		return (&journalView{database: d, snapshot: sn, state: st}).use(ctx, read)
	})
}

// ViewForScan implements [journal.Store].
func (j Journal) ViewForScan(ctx context.Context, read func(context.Context, journal.View) error) error {
	return withCheckpoint(j.s, func(d *engine.Database, db pebble.Reader, st *engine.State) error {
		return (&journalView{database: d, snapshot: db, state: st}).use(ctx, read)
	})
}

// use loads the backup journal's state into v, and passes v to the read callback.
func (v *journalView) use(ctx context.Context, read func(context.Context, journal.View) error) error {
	stored, err := engine.ReadJournal(v.snapshot)
	if err != nil {
		return err
	}
	v.state.Journal = stored.State()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer v.database.AfterRetired(cancel)()
	return read(ctx, v)
}

// journalView implements [journal.View].
type journalView struct {
	database *engine.Database
	snapshot pebble.Reader
	state    *engine.State
}

// Journal implements [journal.View].
func (v *journalView) Journal() *journal.State { return &v.state.Journal }

// State implements [journal.View].
func (v *journalView) State() (etcdsnap.State, error) {
	st, err := exportState(v.snapshot, v.state)
	st.Alarms = nil
	return st, err
}

// progressBytes is how many bytes of key versions a backup reads between two progress reports.
const progressBytes = 4 << 20

// Versions implements [journal.View].
func (v *journalView) Versions(ctx context.Context, visit func(etcdsnap.Change) error, progress func(percent int)) (uint32, error) {
	st := v.state
	h := newVersionHash(new(checksum), st.Current, st.Compacted)
	kv := &mvccpb.KeyValue{}
	var unreported, percent int
	err := scanVersions(ctx, v.snapshot, st.Current, st.Compacted, func(c mvcc.Change, isReadable bool) error {
		if isReadable { // as in hashVersions
			h.addVersion(h.checksum, &c)
		}
		if unreported += mvcc.BatchBytes(c.Key, c.Value); unreported >= progressBytes && progress != nil {
			unreported, percent = 0, max(percent, v.percentBefore(c.Key))
			progress(percent)
		}
		return visit(c.Export(kv))
	})
	if err != nil {
		return 0, err
	}
	if progress != nil {
		progress(100)
	}
	return h.sum, nil
}

// percentBefore estimates the percentage of the stored key versions that sort before key, from 0 to 99.
func (v *journalView) percentBefore(key []byte) int {
	lower, upper := mvcc.VersionBounds()
	before, beforeErr := v.database.DB.EstimateDiskUsage(lower, mvcc.AppendPrefix(nil, key))
	all, allErr := v.database.DB.EstimateDiskUsage(lower, upper)
	if beforeErr != nil || allErr != nil || all == 0 {
		return 0
	}
	return int(min(99, 100*before/all))
}

// Entries implements [journal.View].
func (v *journalView) Entries(
	ctx context.Context, after, through uint64, entry func(*journal.Entry) error, change func(etcdsnap.Change) error,
) (err error) {
	if j := v.Journal(); after < j.Start.Seq || through > j.End.Seq || after > through {
		return fmt.Errorf("kv: can't read the entries after %d up to %d: the journal has those after %d up to %d",
			after, through, j.Start.Seq, j.End.Seq)
	}
	var cached mvcc.CachedChanges
	if change != nil {
		cached = v.database.Unshipped.Read(v.state.Current)
	}
	changes := engine.NewJournalChanges(v.snapshot, cached, v.state.Current)
	defer func() { err = cmp.Or(err, changes.Close()) }()
	kv := &mvccpb.KeyValue{}
	var size int64 // of the changes of the current entry
	visitChange := func(c mvcc.Change) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		size += int64(len(c.Key) + len(c.Value))
		return change(c.Export(kv))
	}
	_, err = engine.JournalEntries(v.snapshot, after, through, func(e *journal.Entry, before int64) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		revision, want := e.Revision, e.Bytes
		if err := entry(e); err != nil || change == nil || revision == before {
			return err
		}
		size = 0
		if err := changes.Visit(revision, visitChange); err != nil || size == want {
			return err
		}
		return fmt.Errorf("damaged store: the changes of revision %d have %d bytes, but the journal says %d", revision, size, want)
	})
	return err
}
