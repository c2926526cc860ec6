package bulk

import (
	"bytes"
	"cmp"
	"context"
	"math"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// This file and the other loader*.go files build the database of a store from a backup or from a file in etcd's format;
// see kv.Load and kv.Import.
//
// The loader looks nothing up in the database, so its time is nearly proportional to the size of the input.
// A backup takes three steps, and each writes one set of tables:
//
//  1. The versions of the full backup arrive sorted, and are written as they come.
//  2. The key changes made after the full backup are sorted by key.
//  3. One scan of all versions checks them, and derives the event log, the keys of leases and the keys-only index.
//
// Compacted history is removed after the scan. If there are many changes, step 2 and the removal also run in between,
// so that the disk needs room for the data, not for all changes.
//
// A file in etcd's format needs no step 1. Step 3 reads the sorted changes directly, and compacted history is never
// written.

// Loader implements [journal.Loader]: it builds a database from a backup. The input may omit whole keys, but must
// otherwise be data that a store could have produced, or the error is [etcdsnap.ErrDamaged]. After an error, all
// methods fail.
type Loader struct {
	// NoHistory compacts the store at its last revision. It must be set before Begin.
	NoHistory bool

	ctx      context.Context
	engine   *engine.Engine
	database *engine.Database
	tables   *Tables
	index    *Tables
	sorter   Sorter // of key changes
	derived  Sorter // of events, and of the records that attach keys to leases
	err      error

	begin       engine.State // the revisions of the full backup, or of the last merge; zero before Begin
	state       engine.State // the revisions after the last entry
	unversioned unversioned

	stored, sorted int64 // bytes of the versions in the tables and in the sorter, before compression
	indexed        bool  // there is a large value, so the store needs the keys-only index
	scanned        bool  // all versions are written, and their records are derived

	position   *journal.Position // of the last entry; nil before the first one
	nextChange mvcc.Revision     // the lowest revision of the next change; zero if the last entry changes no keys

	key, lastKey, value []byte // encoded versions
}

// NewLoader returns a loader that fills the empty database d. The caller must close the loader.
func NewLoader(ctx context.Context, e *engine.Engine, d *engine.Database, scratch Scratch) *Loader {
	indexOptions := e.TableOptions(d)
	indexOptions.DisableValueBlocks = true // as when the engine writes the index
	return &Loader{
		ctx:      ctx,
		engine:   e,
		database: d,
		tables:   &Tables{scratch: scratch, name: "table", db: d.DB, options: e.TableOptions(d)},
		index:    &Tables{scratch: scratch, name: "index", db: d.DB, options: indexOptions},
		sorter:   Sorter{Scratch: scratch},
		derived:  Sorter{Scratch: scratch},
	}
}

// Close closes the temporary files that are still open after an error.
func (l *Loader) Close() {
	_ = cmp.Or(l.tables.Close(), l.index.Close(), l.sorter.Close(), l.derived.Close())
}

// step calls f and remembers its error, unless the loader has already failed or Begin was not called.
func (l *Loader) step(f func() error) error {
	if l.err = cmp.Or(l.err, l.ctx.Err()); l.err == nil && l.begin.Current == 0 {
		l.err = etcdsnap.Damaged("it does not begin with the state of the store")
	}
	if l.err == nil {
		l.err = f()
	}
	return l.err
}

// maxRevision is the highest revision that a backup may have. It leaves room for later writes.
const maxRevision = math.MaxInt64 - 1

// Begin implements [journal.Loader].
func (l *Loader) Begin(st etcdsnap.State) error {
	switch {
	case l.err != nil:
	case l.begin.Current != 0:
		l.err = etcdsnap.Damaged("it has the state of the store twice")
	case st.Revision < 1 || st.Revision > maxRevision || st.Compacted < -1 || st.Compacted > st.Revision:
		l.err = etcdsnap.Damaged("it has revision %d and is compacted at revision %d", st.Revision, st.Compacted)
	default:
		l.begin = engine.State{Current: st.Revision, Compacted: st.Compacted}
		l.state, l.unversioned = l.begin, newUnversioned()
		l.begin.Compacted = l.compacted()
		l.err = l.unversioned.apply(&journal.Entry{Leases: st.Leases, Auth: &journal.AuthChange{Auth: st.Auth}, Quotas: st.Quotas})
	}
	return l.err
}

// Version implements [journal.Loader].
func (l *Loader) Version(c etcdsnap.Change) error {
	return l.step(func() error {
		l.key, l.lastKey = l.lastKey, l.key
		if err := l.encode(c); err != nil {
			return err
		}
		if l.position != nil || c.ModRevision > l.begin.Current || bytes.Compare(l.key, l.lastKey) <= 0 {
			return etcdsnap.Damaged("the version of key %q at revision %d is out of order", c.Key, c.ModRevision)
		}
		superseded := bytes.HasPrefix(l.lastKey, l.key[:len(l.key)-mvcc.SuffixLen])
		if l.NoHistory && c.ModRevision < l.begin.Current && (superseded || c.Deleted()) {
			return nil
		}
		l.stored += int64(len(l.key) + len(l.value))
		return l.tables.Set(l.key, l.value)
	})
}

// encode sets l.key and l.value to the Pebble key and value of the key change c.
func (l *Loader) encode(c etcdsnap.Change) error {
	if c.KeyValue == nil || !c.Valid() || c.Sub == mvcc.Newest {
		return etcdsnap.Damaged("invalid change of key %q at revision %d", c.GetKey(), c.GetModRevision())
	}
	l.key = mvcc.AppendSuffix(mvcc.AppendPrefix(l.key[:0], c.Key), mvcc.Revision{Main: c.ModRevision, Sub: c.Sub})
	l.value = mvcc.AppendValue(l.value[:0], c.ModRevision, mvcc.Meta{Create: c.CreateRevision, Version: c.Version, Lease: c.Lease}, c.Value)
	l.indexed = l.indexed || len(c.Value) >= engine.LargeValue
	return nil
}

// Entry implements [journal.Loader].
func (l *Loader) Entry(e *journal.Entry) error {
	return l.step(func() error {
		if err := l.checkEntry(e); err != nil {
			return err
		}
		if l.mergeIsDue() {
			if err := l.merge(&scan{Loader: l, checkOnly: true}); err != nil {
				return err
			}
		}
		if l.position == nil {
			l.position = new(journal.Position)
		}
		*l.position, l.nextChange = e.Position, mvcc.Revision{}
		switch {
		case e.Revision > l.state.Current:
			l.state.Current, l.nextChange = e.Revision, mvcc.Revision{Main: e.Revision}
		case e.Compacted == 0 && !e.ChangesUnversioned():
			l.state.Compacted = max(l.state.Compacted, 0) // see journal.Entry
		}
		l.state.Compacted = cmp.Or(e.Compacted, l.state.Compacted)
		return l.unversioned.apply(e)
	})
}

// checkEntry returns an error unless e can follow the last journal entry that was loaded.
func (l *Loader) checkEntry(e *journal.Entry) error {
	switch st := &l.state; {
	case e == nil:
		return etcdsnap.Damaged("an entry is missing")
	case l.position != nil && e.Position != l.position.Next(e.Stamp, e.Revision):
		return etcdsnap.Damaged("entry %d does not follow entry %d", e.Seq, l.position.Seq)
	case e.Revision != st.Current && e.Revision != st.Current+1 || e.Revision > maxRevision:
		return etcdsnap.Damaged("entry %d has revision %d, after revision %d", e.Seq, e.Revision, st.Current)
	case e.Compacted != 0 && (e.Compacted <= st.Compacted || e.Compacted > e.Revision):
		return etcdsnap.Damaged("entry %d compacts at revision %d, which can't be read", e.Seq, e.Compacted)
	}
	return nil
}

// Change implements [journal.Loader].
func (l *Loader) Change(c etcdsnap.Change) error {
	return l.step(func() error {
		if err := l.encode(c); err != nil {
			return err
		}
		if c.ModRevision != l.nextChange.Main || c.Sub < l.nextChange.Sub {
			return etcdsnap.Damaged("the change of key %q at revision %d is out of order", c.Key, c.ModRevision)
		}
		l.nextChange.Sub = c.Sub + 1
		l.sorted += int64(len(l.key) + len(l.value))
		return l.sorter.Add(l.key, l.value)
	})
}

// compacted returns the loaded store's compacted revision, which is the current revision if NoHistory is set.
func (l *Loader) compacted() int64 {
	if l.NoHistory {
		return l.state.Current
	}
	return l.state.Compacted
}

// mergeIsDue reports whether the buffered key changes should be merged into the database now, to drop compacted
// history. A merge rewrites the whole database, so it is due only once the changes are half as large as the database.
// That keeps the total work proportional to the size of the backup.
func (l *Loader) mergeIsDue() bool {
	return l.compacted() > l.begin.Compacted && l.sorted >= max(l.stored/2, int64(l.sorter.Scratch.FileBytes)/2)
}

// merge moves the buffered key changes into the database, passes all key versions to s, and removes compacted history.
func (l *Loader) merge(s *scan) error {
	if err := l.tables.Ingest(l.ctx); err != nil {
		return err
	}
	if err := l.sorter.Drain(l.ctx, l.tables.Set); err != nil {
		return err
	}
	if err := l.tables.Ingest(l.ctx); err != nil {
		return err
	}
	obsolete, err := s.addStored()
	l.begin = engine.State{Current: l.state.Current, Compacted: l.compacted()}
	l.stored, l.sorted = l.stored+l.sorted-obsolete, 0
	if err != nil || obsolete == 0 {
		return err
	}
	return l.engine.Prune(l.ctx, l.database, l.compacted(), l.sorter.Scratch.FileBytes)
}

// Finish writes the remaining data to the database. It returns the store's revisions, which the caller must store.
func (l *Loader) Finish() (engine.State, error) {
	err := l.step(func() error {
		if !l.scanned {
			if err := l.merge(&scan{Loader: l}); err != nil {
				return err
			}
		}
		if err := l.writeDerived(); err != nil {
			return err
		}
		if err := l.unversioned.write(l.state.Current, l.tables.Set); err != nil {
			return err
		}
		if l.indexed {
			l.database.Index.Phase.Store(engine.IndexComplete)
		}
		return cmp.Or(l.tables.Ingest(l.ctx), l.index.Ingest(l.ctx))
	})
	l.state.Compacted = l.compacted()
	return l.state, err
}
