package engine

import (
	"bytes"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
)

// indexBuilder builds the keys-only index of a database in steps. The goroutine that deletes compacted history runs
// these steps between its deletions, so that no version is deleted while its index entry is being added.
type indexBuilder struct {
	p      *purger
	next   []byte // Pebble key of the version with which the next step starts; nil: the first
	phase  int32  // the phase to which next belongs
	reader mvcc.Reader
	writer mvcc.Writer
}

// step does a small part of the search for a large value, or of building the keys-only index. It returns false if no
// work is left.
func (b *indexBuilder) step() (worked bool, err error) {
	d := b.p.database
	if phase := d.Index.Phase.Load(); phase != b.phase {
		b.phase, b.next = phase, nil
	}
	started := time.Now()
	switch b.phase {
	case indexUnknown:
		err = b.search()
	case indexNeeded:
		err = b.advance(indexBuilding)
	case indexBuilding:
		err = b.build()
	default:
		return false, nil
	}
	if err != nil {
		return true, fmt.Errorf("build the index: %w", err)
	}
	if b.next == nil {
		return true, nil
	}
	return true, b.p.pause(time.Since(started))
}

// visit calls f for the key versions that one step of the index build covers, starting at b.next. It reports whether it
// has reached the last version of the database.
func (b *indexBuilder) visit(f func(*mvcc.Change)) (done bool, err error) {
	lower, upper := mvcc.VersionBounds()
	if b.next != nil {
		lower, b.next = b.next, nil
	}
	left := b.p.e.Purge.IndexStep
	err = mvcc.VisitEntries(b.p.database.DB, lower, upper, func(it *pebble.Iterator) (bool, error) {
		if left < 0 {
			b.next = bytes.Clone(it.Key())
			return false, nil
		}
		c, err := b.reader.Decode(it)
		if err != nil {
			return false, err
		}
		f(&c)
		left -= mvcc.BatchBytes(c.Key, c.Value)
		it.Next()
		return true, nil
	})
	return b.next == nil, err
}

// search scans the store for a value of at least LargeValue bytes. A store without one needs no keys-only index.
func (b *indexBuilder) search() error {
	found := false
	done, err := b.visit(func(c *mvcc.Change) { found = found || len(c.Value) >= LargeValue })
	switch {
	case err != nil:
		return err
	case found:
		return b.advance(indexBuilding)
	case done:
		return b.advance(IndexUnneeded)
	}
	return nil
}

// build does one step of building the keys-only index: it adds index entries for the next batch of key versions.
func (b *indexBuilder) build() error {
	d := b.p.database
	batch := d.DB.NewBatch()
	defer closeQuietly(batch)
	done, err := b.visit(func(c *mvcc.Change) { b.writer.WriteIndexEntry(batch, c) })
	if err == nil {
		err = d.apply(batch)
	}
	if err != nil || !done {
		return err
	}
	// Apply looks up keys only in flushed tables, so the index entries must be flushed before the index is used.
	for err = b.p.e.Flush(d); fsys.IsFull(err); err = b.p.e.Flush(d) {
		if err := wait.Sleep(b.p.ctx, b.p.e.RetryDelay); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	return b.advance(IndexComplete)
}

// advance moves the keys-only index to the given phase, unless an Apply call has changed the phase meanwhile. For any
// phase but IndexComplete, it also deletes all existing index entries, because they may be outdated.
func (b *indexBuilder) advance(next int32) error {
	d := b.p.database
	batch := d.DB.NewBatch()
	defer closeQuietly(batch)
	if next != IndexComplete {
		lower, upper := mvcc.IndexBounds()
		err := mvcc.VisitEntries(d.DB, lower, upper, func(*pebble.Iterator) (bool, error) {
			return false, batch.DeleteRange(lower, upper, nil)
		})
		if err != nil {
			return err
		}
	}
	d.LockWrites()
	defer d.UnlockWrites()
	state, _, err := Get(d.DB, StateKey)
	if err != nil || !d.Index.Phase.CompareAndSwap(b.phase, next) {
		return err
	}
	if err := d.Index.SetState(batch, state); err != nil {
		return err
	}
	return d.Write(batch)
}
