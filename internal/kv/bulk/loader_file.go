package bulk

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

const (
	// batchBytes is the size of the batches in which an etcd snapshot file is read. Each batch raises the applied index
	// of the restored store by one.
	batchBytes = 1 << 20
	// maxSortedValue is the size up to which a value passes through the sorter together with its key. Longer values are
	// read from the etcd snapshot file when their SSTable is written, which saves a copy and temporary space.
	maxSortedValue = 128
)

// File loads a whole etcd snapshot file, whose alarms must be sorted. Call it instead of Begin and the other loading
// methods, and then call Finish. The progress callback may be nil.
//
// The applied index and the replicated records that File produces must never change. Otherwise nodes that restored the
// same file with different releases could not form a cluster.
func (l *Loader) File(f *etcdsnap.File, progress func(percent int)) error {
	for i, lease := range f.Leases {
		f.Leases[i] = LimitLease(lease)
	}
	if err := l.Begin(f.State); err != nil {
		return err
	}
	work, reported := int64(0), -1
	advance := func(percentOfAll int64) error { // counts one change in a pass that is percentOfAll of the work
		if percent := int(min(99, work/max(f.Entries, 1))); percent > reported && progress != nil {
			reported = percent
			progress(percent)
		}
		work += percentOfAll
		return l.ctx.Err()
	}
	batches, err := l.sortFile(f, func() error { return advance(25) })
	if err != nil {
		return err
	}
	l.state.Applied, l.unversioned.alarms, l.unversioned.keepEmptyAuth = batches+1, f.Alarms, true
	if batches == 0 {
		l.unversioned.uncounted = 1
	}
	return l.writeFile(f, func() error { return advance(75) })
}

// sortFile adds the changes in f to the sorter. Large values stay in the file and are passed by reference: each record
// starts with the value's offset and length as uvarints. Both are zero if the value is inline.
func (l *Loader) sortFile(f *etcdsnap.File, advance func() error) (batches uint64, err error) {
	var record []byte
	add := func(c etcdsnap.Change, valueAt int64) error {
		l.indexed = l.indexed || len(c.Value) >= engine.LargeValue
		record = append(record[:0], 0, 0)
		if valueAt > 0 && len(c.Value) > maxSortedValue {
			record = binary.AppendUvarint(binary.AppendUvarint(record[:0], uint64(valueAt)), uint64(len(c.Value)))
			c.Value = nil
		}
		if err := cmp.Or(l.encode(c), advance()); err != nil {
			return err
		}
		record = append(record, l.value...)
		return l.sorter.Add(l.key, record)
	}
	for after := (etcdsnap.Position{}); ; batches++ {
		last, err := f.Scan(after, batchBytes, add)
		if err != nil || last == after {
			return batches, err
		}
		after = last
	}
}

// writeFile writes the key versions that sortFile has sorted, unless they are compacted.
func (l *Loader) writeFile(f *etcdsnap.File, advance func() error) error {
	s := &scan{Loader: l}
	err := l.readSorted(f, advance, func(c, _ *mvcc.Change, key, stored []byte) error {
		return cmp.Or(s.add(c), l.tables.Set(key, stored))
	})
	if err = cmp.Or(err, s.end()); err != nil {
		return err
	}
	return l.tables.Ingest(l.ctx)
}

// WalkFile checks f as [Loader.File] does, but builds no database. It visits the key versions in database order.
// isReadable is false for a version that compaction has made unreadable.
func WalkFile(ctx context.Context, f *etcdsnap.File, scratch Scratch, visit func(c mvcc.Change, isReadable bool) error) error {
	l := &Loader{ctx: ctx, sorter: Sorter{Scratch: scratch}}
	defer l.sorter.Close()
	if err := l.Begin(f.State); err != nil {
		return err
	}
	if _, err := l.sortFile(f, ctx.Err); err != nil {
		return err
	}
	return l.readSorted(f, ctx.Err, func(c, previous *mvcc.Change, _, _ []byte) error {
		replaced := previous.Main <= f.Compacted && bytes.Equal(c.Key, previous.Key)
		return visit(*c, c.Main > f.Compacted || !c.Deleted() && !replaced)
	})
}

// readSorted visits the key versions that sortFile has sorted, unless they are compacted. visit gets each version c,
// the preceding version without its value, and the encoded key and value of c in a database.
func (l *Loader) readSorted(f *etcdsnap.File, advance func() error, visit func(c, previous *mvcc.Change, key, stored []byte) error) error {
	values, err := f.OpenRaw()
	if err != nil {
		return err
	}
	defer values.Close()
	var c, previous mvcc.Change
	var unescaped, stored []byte
	return l.sorter.Drain(l.ctx, func(key, record []byte) error {
		valueAt, n := binary.Uvarint(record)
		valueLen, m := binary.Uvarint(record[n:])
		record = record[n+m:]
		stored = slices.Grow(append(stored[:0], record...), int(valueLen))[:len(record)+int(valueLen)]
		var keyOK, valueOK bool
		c.Key, unescaped, c.Revision, keyOK = mvcc.SplitVersion(key, unescaped)
		if c.Meta, c.Value, valueOK = mvcc.SplitValue(stored, c.Main); !keyOK || !valueOK {
			return errors.New("a temporary file is damaged")
		}
		defer func() { previous.Key, previous.Revision = append(previous.Key[:0], c.Key...), c.Revision }()
		if err := advance(); err != nil || l.isObsolete(&c, &previous) {
			return err
		}
		if valueLen > 0 {
			if _, err := values.ReadAt(c.Value, int64(valueAt)); err != nil { // c.Value is the end of stored
				return err
			}
		}
		return visit(&c, &previous, key, stored)
	})
}
