package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

var (
	// ErrFailed is wrapped by the errors of Append, Compact and Close after a
	// write or a sync has failed. Whether the data of the failed call is on disk,
	// in whole or in part, is unknown until the next Open.
	ErrFailed = errors.New("the raft log failed and accepts nothing more; fix the disk, then restart the node")

	// ErrClosed is returned after Close.
	ErrClosed = errors.New("the raft log is closed")

	// ErrTooLarge is returned if one Append exceeds [MaxAppendBytes]. Nothing
	// was written, and the Log remains usable.
	ErrTooLarge = errors.New("too large for one append to the raft log")
)

// CorruptError is returned if data that was synced can't be read back. Open doesn't
// change a damaged log.
type CorruptError struct {
	File   string // path of the segment
	Offset int64  // in bytes
	Reason string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("raft log damaged: %s at byte %d: %s", e.File, e.Offset, e.Reason)
}

// DefaultCacheBytes is the default for Options.CacheBytes. It is large enough for a state machine or follower that lags
// by a few hundred milliseconds. Older entries come from the OS page cache.
const DefaultCacheBytes = 2 << 20

// Options configures a [Log]. The zero value is usable.
type Options struct {
	FS           fsys.FS // nil: fsys.OS
	SegmentBytes int64   // size at which a new segment is started; 0: 64 MiB; at most 1 GiB
	CacheBytes   int64   // memory for the newest entries; 0: DefaultCacheBytes

	// Seed varies how much space the log preallocates at a time. Members should use different seeds, so that
	// they don't all preallocate while appending the same entry.
	Seed string

	// Room makes writes wait while the disk is full. If it is nil, a full disk is
	// an error like any other.
	Room *fsys.Room

	// Accept, if not nil, lets the caller reject an existing log. Open calls it with the log's last index before
	// changing any segment, and fails if it returns an error.
	Accept func(last uint64) error

	// ReadOnly opens an existing log directory without modifying its files, not even to drop an incomplete final
	// record. Append then takes effect only in memory, and Compact must not be called.
	ReadOnly bool

	// CloseInBackground makes another goroutine free the space of deleted segments gradually, and close them. Freeing
	// all blocks and cached pages of a segment at once would delay the next Append by tens of milliseconds.
	CloseInBackground bool

	// OnSync, if not nil, is called with the duration of each sync. It runs on the appending goroutine.
	OnSync func(time.Duration)
}

func (o Options) withDefaults() Options {
	o.FS = cmp.Or(o.FS, fsys.OS)
	if o.SegmentBytes <= 0 {
		o.SegmentBytes = 64 << 20
	}
	o.SegmentBytes = min(o.SegmentBytes, 1<<30)
	if o.CacheBytes <= 0 {
		o.CacheBytes = DefaultCacheBytes
	}
	if o.ReadOnly {
		o.CacheBytes = math.MaxInt64 // the cache has the only copy of appended entries
	}
	return o
}

// Mark identifies the entry just before the first entry of the log: the last one that
// was compacted or replaced by a snapshot.
type Mark struct{ Index, Term uint64 }

// Batch is one part of an [Log.Append]. Reset is applied first, then Entries,
// then HardState. The Log keeps references to them: they must not be changed.
type Batch struct {
	Reset     *Mark             // the log becomes empty and begins after this entry, because a snapshot was installed
	Entries   []*raftpb.Entry   // consecutive; they replace existing entries from the first index on
	HardState *raftpb.HardState // nil: unchanged
	Sync      bool              // the batch must survive a power failure once Append has returned
}

// Log is an open Raft log. Only one goroutine at a time may call Append, Compact
// and Close. The other methods may be called concurrently with them.
type Log struct {
	dir  string
	opt  Options
	torn bool // see Torn

	// Only the goroutine that appends uses these fields.
	w       writer
	buf     []byte     // the record to be written
	pending []location // of the entries in buf
	summary summaryFile
	closing sync.WaitGroup // see Options.CloseInBackground

	meanRecord int // moving average of the sizes of records

	mu       sync.RWMutex // never held during I/O
	x        index
	cache    cache
	doubt    Doubt
	segments []*segment // oldest first, the last is the current one; nil after Close
	err      error      // ErrFailed or ErrClosed, once nothing more is accepted
}

// Open opens the log in dir and recovers its content. It creates the directory
// if necessary. All that readers see after Open has returned survives a power
// failure. If synced data is damaged, Open returns a *[CorruptError] and leaves
// the segments as they are. The caller must ensure that the directory is opened
// only once at a time (see package datadir).
func Open(dir string, opt Options) (*Log, error) {
	opt = opt.withDefaults()
	l := &Log{dir: dir, opt: opt, cache: cache{limit: opt.CacheBytes}}
	var err error
	if !opt.ReadOnly {
		err = opt.FS.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = l.recover()
	}
	if err == nil {
		return l, nil
	}
	for _, s := range l.segments {
		s.release()
	}
	l.summary.close()
	if _, corrupt := errors.AsType[*CorruptError](err); corrupt {
		return nil, err
	}
	return nil, fmt.Errorf("open raft log: %w", err)
}

// HardState returns the hard state that was stored last, or nil. It must not be
// changed.
func (l *Log) HardState() *raftpb.HardState {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.x.hard
}

// FirstIndex returns the index of the first entry. In a new log it is 1.
func (l *Log) FirstIndex() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.x.mark.Index + 1
}

// LastIndex returns the index of the last entry, or FirstIndex-1 if there are none.
func (l *Log) LastIndex() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.x.last()
}

// Size returns the size of all segments in bytes, including preallocated space.
func (l *Log) Size() (n int64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		n += s.size.Load()
	}
	return n
}

// BytesAfter returns the size of the data of all entries after the given index.
func (l *Log) BytesAfter(index uint64) (n int64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for i := max(index, l.x.mark.Index) + 1; i <= l.x.last(); i++ {
		n += int64(l.x.at(i).size)
	}
	return n
}

// Close syncs the log and closes its files. If the Log has failed, Close returns
// that error and writes nothing. It may be called more than once. Afterwards
// Entries returns only entries that are in memory.
func (l *Log) Close() error {
	err := l.failure()
	if errors.Is(err, ErrClosed) {
		return nil
	}
	// A clean close appends a log record which states that all earlier bytes are durable. Don't write it after a failed
	// sync, because some of those bytes may be lost.
	if err == nil && !l.opt.ReadOnly {
		err = l.writeLastMark()
	}
	l.mu.Lock()
	segments := l.segments
	l.segments = nil
	l.err = cmp.Or(l.err, ErrClosed)
	l.mu.Unlock()
	for _, s := range segments {
		s.release()
	}
	l.summary.close()
	l.closing.Wait()
	return err
}

// failure returns the reason why the log accepts nothing more, or nil.
func (l *Log) failure() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.err
}

// fail marks the log as failed, and returns the error that all later writes will return.
func (l *Log) fail(cause error) error {
	err := fmt.Errorf("%w: %w", ErrFailed, cause)
	l.mu.Lock()
	l.err = err
	l.mu.Unlock()
	return err
}
