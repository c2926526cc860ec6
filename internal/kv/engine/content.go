package engine

import (
	"cmp"
	"context"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// contentSize is a result of [Engine.MeasureContent].
type contentSize struct {
	bytes     int64
	compacted int64 // the compacted revision when the measurement began
	flushed   int64 // flushedBytes when the measurement began
}

// flushedBytes returns the size of all tables and blob files that were flushed since the database was opened.
func flushedBytes(m *pebble.Metrics) int64 {
	return int64(m.Levels[0].TableBytesFlushed + m.Levels[0].BlobBytesFlushed)
}

// ContentBound estimates an upper bound on the data size, excluding compacted history. It adds all later writes to the
// last result of [Engine.MeasureContent], and returns math.MaxInt64 if there is none. m holds d's current metrics.
func (d *Database) ContentBound(m *pebble.Metrics) int64 {
	c := d.content.Load()
	if c == nil {
		return math.MaxInt64
	}
	return c.bytes + max(0, flushedBytes(m)-c.flushed) + d.Unflushed.Load()
}

// MeasureContent returns the size that the tables of d would have without compacted history and without the backup
// journal. It reads and compresses everything else, unless the last result is still right to within a thousandth.
//
// Subtracting the size of the history would not work: history may compress better or worse than the other data, and
// it stays in the tables for an unknown time after its purge.
func (e *Engine) MeasureContent(ctx context.Context, d *Database) (int64, error) {
	select {
	case d.measuring <- struct{}{}:
		defer func() { <-d.measuring }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if last := d.content.Load(); last != nil && last.compacted == d.State.Load().Compacted &&
		d.ContentBound(d.DB.Metrics())-last.bytes <= last.bytes/1000 {
		return last.bytes, nil
	}
	// Flush first. ContentBound adds all later flushes to this measurement, so data that is still in the memtables
	// would be counted twice.
	if err := e.Flush(d); err != nil && !fsys.IsFull(err) {
		return 0, err
	}
	c := &contentSize{flushed: flushedBytes(d.DB.Metrics())}
	snapshot := d.DB.NewSnapshot()
	defer closeQuietly(snapshot)
	st, err := ReadState(snapshot, nil)
	if err != nil {
		return 0, err
	}
	c.compacted = st.Compacted
	for from := []byte{0}; from != nil; {
		table := sstable.NewWriter(byteCounter{&c.bytes}, e.TableOptions(d))
		from, err = mvcc.VisitRetained(snapshot, c.compacted, from, TableBytes, table.Set)
		if err = cmp.Or(err, table.Close(), ctx.Err(), d.current.Err()); err != nil {
			return 0, err
		}
	}
	d.content.Store(c)
	return c.bytes, nil
}

// byteCounter is a writer for an SSTable that discards the data, and only counts its bytes.
type byteCounter struct{ sum *int64 }

// Write implements objstorage.Writable.
func (c byteCounter) Write(b []byte) error {
	*c.sum += int64(len(b))
	return nil
}

// Finish implements objstorage.Writable.
func (byteCounter) Finish() error { return nil }

// Abort implements objstorage.Writable.
func (byteCounter) Abort() {}
