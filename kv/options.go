package kv

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// Options configure a [Store]. The zero value is ready to use.
type Options struct {
	FS            vfs.FS       // nil: the file system of the operating system
	CacheBytes    int64        // size of the cache for blocks read from disk; 0: 128 MiB
	MemTableBytes int64        // size of a memtable, of which there are up to four; 0: 8 MiB
	Logger        *slog.Logger // nil: don't log
	Tokens        Tokens       // stores the tokens of users; nil: don't store them

	// TempDir is the directory for temporary copies of the store, such as those of
	// Export. The default is the store's own directory, where Open deletes copies that
	// a crash has left. With another FS, the default is [os.TempDir].
	TempDir string

	// OnCommit is called with the time that it took to write a batch to the storage
	// engine. This is a few microseconds, unless the engine delays writes because
	// the disk is too slow for its flushes. OnCommit is called by the goroutine
	// that calls Apply, and must not block. It may be nil.
	OnCommit func(time.Duration)

	// Fatal is called, at most once, when the storage engine can't write its
	// manifest and must not continue. It should report the error and end the
	// process. If Fatal is nil or returns, the store panics.
	Fatal func(error)
}

func (o Options) withDefaults() Options {
	if o.FS == nil || o.FS == vfs.Default {
		o.FS = osFS
	}
	if o.CacheBytes <= 0 {
		o.CacheBytes = 128 << 20
	}
	if o.MemTableBytes <= 0 {
		o.MemTableBytes = 8 << 20
	}
	if o.Tokens == nil {
		o.Tokens = noTokens{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// pebbleOptions returns the options for database d. All databases share the cache.
func (s *Store) pebbleOptions(d *database) *pebble.Options {
	o := &pebble.Options{
		FS:                          engineFS{s.opt.FS, s, s.path(d.name)},
		Cache:                       s.cache,
		Comparer:                    mvcc.NewComparer(),
		DisableWAL:                  true, // the raft log is the WAL
		FormatMajorVersion:          engineFormat,
		MemTableSize:                uint64(s.opt.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       8, // memtables are small, so merge more of them at once
		L0StopWritesThreshold:       64,
		LBaseMaxBytes:               64 << 20,
		CompactionConcurrencyRange:  func() (int, int) { return 1, max(1, min(4, runtime.GOMAXPROCS(0)/2)) },
		Logger:                      engineLog{s},
		EventListener: &pebble.EventListener{
			BackgroundError: s.backgroundError,
			DataCorruption:  s.dataCorruption,
			FlushEnd: func(i pebble.FlushInfo) {
				d.flushed.Store(true)
				d.subtractFlushed(i)
			},
		},
	}
	for i := range o.Levels {
		o.Levels[i].BlockSize = 16 << 10
		o.Levels[i].IndexBlockSize = 64 << 10
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
		o.Levels[i].FilterType = pebble.TableFilter
	}
	o.Experimental.L0CompactionConcurrency = 4
	o.Experimental.SpanPolicyFunc = d.index.spanPolicy
	return o
}

// defaultRetryDelay is the time after a failure until background work of the engine
// is tried again.
const defaultRetryDelay = 5 * time.Second

// engineFormat is the format of the engine's files. It does not follow the engine's
// version: snapshots are also sent to members of other releases, and the previous
// release can't open a store in a newer format. Raise it one release after the
// release that can read the new format.
const engineFormat = pebble.FormatValueSeparation

// backgroundError is called when background work of the engine has failed: a flush,
// a compaction, or reading the statistics of a table.
//
// Pebble retries this work forever, with new files each time. So the store continues
// after a temporary error of the operating system. It also continues after a
// disk-full error, unless the store is closing. Any other error means that data can't be
// written or read, and stops the store: a member that can't flush can't compact its
// log.
func (s *Store) backgroundError(err error) {
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction):
	case IsDamage(err):
		s.fail(readError(s.dir, err))
	case diskio.IsFull(err) && s.room.Active(), diskio.IsTemporary(err):
		s.retryAt.Store(time.Now().Add(s.retryDelay).UnixNano())
		s.opt.Logger.Warn("kv: background work failed; trying again", "err", err)
	default:
		s.fail(fmt.Errorf("background write failed: %w", err))
	}
}

// engineLog forwards Pebble's messages to the store's logger.
type engineLog struct{ s *Store }

// Infof implements pebble.Logger.
func (l engineLog) Infof(format string, args ...any) {
	l.s.opt.Logger.Debug("kv: " + fmt.Sprintf(format, args...))
}

// Errorf implements pebble.Logger.
func (l engineLog) Errorf(format string, args ...any) {
	l.s.opt.Logger.Warn("kv: " + fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. It must not return.
func (l engineLog) Fatalf(format string, args ...any) {
	err := fmt.Errorf("kv: storage engine: "+format, args...)
	l.s.fail(err)
	if l.s.opt.Fatal != nil {
		l.s.opt.Fatal(err)
	}
	panic(err)
}
