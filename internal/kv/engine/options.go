package engine

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Options configures an [Engine]. See kv.Options. Only Fatal may be nil.
type Options struct {
	FS                     vfs.FS
	CacheBytes, FlushBytes int64
	Logger                 *slog.Logger
	Fatal                  func(error)
	NoMerging              bool // don't merge tables in the background
}

// mergeDepth is the number of overlapping tables in level 0 at which a Pebble compaction becomes due. It is four
// times Pebble's default, because the store's memtables are small and so are flushed more often.
const mergeDepth = 8

// maxMemTables returns the number of full memtables at which writes stall. That many hold the data of four flushes, or
// of up to eight if they fit in half of the cache. A flush makes several syncs, so on a slow disk the memtables must
// hold a whole burst. The drawback is a longer stall once all are full: at 4 MB/s, Apply may pause for 15 s with eight
// flushes, and for 7 s with four.
func (e *Engine) maxMemTables() int {
	return memTablesPerFlush * int(min(max(e.CacheBytes/2/e.FlushBytes, 4), 8))
}

// pebbleOptions returns the options for database d. All databases share the cache.
func (e *Engine) pebbleOptions(d *Database) *pebble.Options {
	o := &pebble.Options{
		FS:                          engineFS{e.FS, e, e.Path(d.name), d},
		Cache:                       e.cache,
		Comparer:                    mvcc.NewComparer(),
		DisableWAL:                  true, // the raft log is the WAL
		DisableAutomaticCompactions: e.NoMerging,
		FormatMajorVersion:          engineFormat,
		MemTableSize:                uint64(e.FlushBytes / memTablesPerFlush),
		MemTableStopWritesThreshold: e.maxMemTables(),
		FlushSplitBytes:             16 << 20, // the default, twice the size of a table, would enlarge compactions
		L0CompactionThreshold:       2 * mergeDepth,
		L0CompactionFileThreshold:   64, // tables that don't overlap must not pile up in level 0
		L0StopWritesThreshold:       64,
		MaxManifestFileSize:         256 << 10, // each snapshot copies the manifest, and by default it grows to 128 MiB
		LBaseMaxBytes:               64 << 20,
		CompactionConcurrencyRange:  func() (int, int) { return 1, max(1, min(4, runtime.GOMAXPROCS(0)/2)) },
		Logger:                      engineLog{e},
		EventListener: &pebble.EventListener{
			BackgroundError: e.backgroundError,
			DataCorruption:  e.dataCorruption,
			WriteStallBegin: func(pebble.WriteStallBeginInfo) { d.flushPromptly() },
			FlushBegin:      func(pebble.FlushInfo) { d.flushBegan() },
			FlushEnd: func(i pebble.FlushInfo) {
				d.Flushed.Store(true)
				d.load.flushes.Add(1) // first, so that Measure notices the subtraction
				d.subtractFlushed(i)
				if i.Err != nil {
					d.flushPromptly() // a caller may be waiting for the retry
				}
			},
		},
	}
	for i := range o.Levels {
		o.Levels[i].BlockSize = 16 << 10
		// Compress with MinLZ, or Snappy on arm64. zstd saves little more space, costs much more CPU time,
		// and without cgo makes reads much slower.
		o.Levels[i].Compression = func() *sstable.CompressionProfile { return sstable.FastestCompression }
		o.Levels[i].IndexBlockSize = 64 << 10
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
		o.Levels[i].FilterType = pebble.TableFilter
	}
	// Large tables make a flush faster, because each table and its blob file need a sync. These sizes include the
	// values in blob files.
	copy(o.TargetFileSizes[:], []int64{16 << 20, 8 << 20, 16 << 20, 16 << 20})
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy { return e.separation(d) }
	o.EventListener.CompactionBegin = func(i pebble.CompactionInfo) { d.blobs.intoLastLevel.Store(i.Output.Level == lastLevel) }
	o.EventListener.BlobFileRewriteBegin = func(i pebble.BlobFileRewriteInfo) {
		d.blobs.rewrite.name.Store(new(fileName(uint64(i.Input.DiskFileNum), blobSuffix)))
	}
	o.EventListener.BlobFileRewriteEnd = func(i pebble.BlobFileRewriteInfo) { e.rewriteEnded(d, i) }
	o.Experimental.L0CompactionConcurrency = 4
	o.Experimental.CompactionScheduler = d.scheduler
	o.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		policy, end := e.spanPolicy(d, start)
		return policy, end, nil
	}
	return o
}

// TableBytes is the uncompressed size of the SSTables that the store builds for Pebble to ingest.
const TableBytes = 8 << 20

// TableOptions returns the options for writing a table that d will ingest.
func (e *Engine) TableOptions(d *Database) sstable.WriterOptions {
	o := e.pebbleOptions(d)
	o.EnsureDefaults()
	return o.MakeWriterOptions(0, d.DB.TableFormat())
}

// engineFormat is the format of Pebble's files. It is pinned, and not raised when Pebble is upgraded, because snapshots
// are also sent to members of the previous muster release, which can't open a newer format. Raise it only once the
// previous release can read the new format.
const engineFormat = pebble.FormatValueSeparation

// backgroundError is called when background work of the engine has failed: a flush,
// a compaction, or reading the statistics of a table.
//
// Pebble retries this work forever, with new files each time. So the store continues
// after a temporary error of the operating system. It also continues after a
// disk-full error, unless the store is closing. Any other error means that data can't be
// written or read, and stops the store: a member that can't flush can't compact its
// log.
func (e *Engine) backgroundError(err error) {
	if errors.Is(err, pebble.ErrCancelledCompaction) {
		return
	}
	e.lastJobFailure.Store(&jobFailure{at: time.Now(), err: err})
	switch {
	case IsDamage(err):
		e.Fail(readError(e.Dir, err))
	case fsys.IsFull(err) && e.Room.Active(), errors.Is(err, errNoRoomToCompact), fsys.IsTemporary(err):
		e.Logger.Warn("kv: background work failed; trying again", "err", err.Error()) // slog would print Pebble's stack trace
	default:
		e.Fail(fmt.Errorf("background write failed: %w", err))
	}
}

// engineLog forwards Pebble's messages to the store's logger.
type engineLog struct{ e *Engine }

// Infof implements pebble.Logger.
func (l engineLog) Infof(format string, args ...any) {
	l.e.Logger.Debug("kv: " + fmt.Sprintf(format, args...))
}

// Errorf implements pebble.Logger.
func (l engineLog) Errorf(format string, args ...any) {
	l.e.Logger.Warn("kv: " + fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. It must not return.
func (l engineLog) Fatalf(format string, args ...any) {
	err := fmt.Errorf("kv: storage engine: "+format, args...)
	l.e.Fail(err)
	if l.e.Fatal != nil {
		l.e.Fatal(err)
	}
	panic(err)
}

// readOnlyOptions returns the options for reading a database without changing its directory.
// Damage in that database is returned as an error, and does not stop the store.
func (e *Engine) readOnlyOptions() *pebble.Options {
	o := &pebble.Options{
		FS:            readOnlyFS{e.FS},
		Comparer:      mvcc.NewComparer(),
		ReadOnly:      true,
		DisableWAL:    true,
		Logger:        engineLog{e},
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	}
	o.EnsureDefaults()
	return o
}

// readOnlyFS is the file system of a database that is only read. It creates no lock files.
type readOnlyFS struct{ vfs.FS }

// Lock implements vfs.FS.
func (readOnlyFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// Open implements vfs.FS.
func (fs readOnlyFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return openChecked(fs.FS, name, nil, opts...)
}
