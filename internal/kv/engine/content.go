package engine

import (
	"cmp"
	"context"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"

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

// MinContent estimates a lower bound on the data size, excluding compacted history and the backup journal. It reads no
// files. m holds d's current metrics.
func (d *Database) MinContent(m *pebble.Metrics) (n int64) {
	st := d.State.Load()
	// Once backups were on, the files may contain the journal, whose size only MeasureContent determines.
	if history, ok := d.historyBound(m); ok && st.Journal.Version == 0 {
		n = max(0, LiveBytes(m)-Garbage(m)+d.Unflushed.Load()-history)
	}
	if c := d.content.Load(); c != nil && c.compacted == st.Compacted { // so revoked leases count until the next compaction
		n = max(n, c.bytes)
	}
	return n
}

// MeasureContent returns the size that the files of d would have without compacted history and without the backup
// journal. It reads and compresses everything else, unless the last result is still right to within a thousandth.
//
// Subtracting the size of the history would not be enough: history may compress better or worse than the other data, and
// it stays in the tables for an unknown time after its purge.
func (e *Engine) MeasureContent(ctx context.Context, d *Database) (int64, error) {
	if err := d.measuring.Acquire(ctx, 1); err != nil {
		return 0, err
	}
	defer d.measuring.Release(1)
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
	// The files may be larger than the result of compressing their content again, because similar versions of a key
	// compress well together, but not while they are in different tables.
	onDisk, err := d.minContentOnDisk(c.compacted)
	if err != nil {
		return 0, err
	}
	for from := []byte{0}; from != nil; {
		files := newSizeCounter(e.TableOptions(d))
		from, err = mvcc.VisitRetained(snapshot, c.compacted, from, TableBytes, files.add)
		size, closeErr := files.close()
		if err = cmp.Or(err, closeErr, ctx.Err(), d.current.Err()); err != nil {
			return 0, err
		}
		c.bytes += size
	}
	c.bytes = max(c.bytes, onDisk)
	d.content.Store(c)
	return c.bytes, nil
}

// minContentOnDisk returns the size of d's files minus the backup journal and the most that the history before the
// revision compacted can take. It returns 0 if the size of that history is not known.
func (d *Database) minContentOnDisk(compacted int64) (int64, error) {
	if d.State.Load().Compacted < compacted { // historyBound would omit the latest compaction
		return 0, nil
	}
	journal, err := d.DB.EstimateDiskUsage(mvcc.JournalBounds())
	m := d.Metrics()
	history, ok := d.historyBound(m)
	if err != nil || !ok {
		return 0, err
	}
	return LiveBytes(m) - Garbage(m) - history - int64(journal), nil
}

// sizeCounter compresses records as the database does, and adds up their sizes.
//
// A value in a blob file is compressed together with the other values of that file, because merges leave it there. In
// the order of the keys it would be next to its key's other versions, which may be nearly the same.
type sizeCounter struct {
	tableBytes, blobBytes int64

	table      *sstable.Writer
	blockSize  int
	blobBlocks map[uint64][]byte // the unfinished block of each blob file
	compressor block.Compressor
	buf        []byte
}

func newSizeCounter(o sstable.WriterOptions) *sizeCounter {
	c := &sizeCounter{blockSize: o.BlockSize, blobBlocks: map[uint64][]byte{}, compressor: block.MakeCompressor(o.Compression)}
	c.table = sstable.NewWriter(byteCounter{&c.tableBytes}, o)
	return c
}

// add counts a record; see [mvcc.VisitRetained].
func (c *sizeCounter) add(key, value []byte, blobFile uint64) error {
	if blobFile == 0 {
		return c.table.Set(key, value)
	}
	if len(c.blobBlocks[blobFile])+len(value) > c.blockSize {
		c.finishBlock(blobFile)
	}
	c.blobBlocks[blobFile] = append(c.blobBlocks[blobFile], value...)
	return c.table.Set(key, nil)
}

func (c *sizeCounter) finishBlock(blobFile uint64) {
	if values := c.blobBlocks[blobFile]; len(values) > 0 {
		_, c.buf = c.compressor.Compress(c.buf, values, blockkind.BlobValue)
		c.blobBytes += int64(len(c.buf))
		c.blobBlocks[blobFile] = values[:0]
	}
}

// close finishes all blocks, and returns the total size in bytes.
func (c *sizeCounter) close() (int64, error) {
	for blobFile := range c.blobBlocks {
		c.finishBlock(blobFile)
	}
	c.compressor.Close()
	err := c.table.Close()
	return c.tableBytes + c.blobBytes, err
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
