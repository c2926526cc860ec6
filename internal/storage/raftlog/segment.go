package raftlog

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	segmentSuffix = ".log"
	tmpSuffix     = ".tmp"
)

func segmentName(n uint32) string { return fmt.Sprintf("%08x%s", n, segmentSuffix) }

// parseSegmentName returns the number of a segment, and false for any other file.
func parseSegmentName(name string) (uint32, bool) {
	n, err := strconv.ParseUint(strings.TrimSuffix(name, segmentSuffix), 16, 32)
	return uint32(n), err == nil && n > 0 && segmentName(uint32(n)) == name
}

// segment is one file of the log. It is closed when the log and all its readers
// have released it.
type segment struct {
	number uint32
	path   string
	fs     fsys.FS
	file   fsys.File    // nil if each read opens the file; see Log.openSegment
	size   atomic.Int64 // of the file, in bytes
	end    atomic.Int64 // of the last record that belongs to the log
	refs   atomic.Int32
}

func (l *Log) newSegment(number uint32, path string, f fsys.File, size int64) *segment {
	s := &segment{number: number, path: path, fs: l.opt.FS, file: f}
	s.size.Store(size)
	s.refs.Store(1)
	return s
}

func (s *segment) acquire() { s.refs.Add(1) }

func (s *segment) release() {
	if s.refs.Add(-1) == 0 && s.file != nil {
		_ = s.file.Close() // what was written has been synced, or the log has failed
	}
}

// readAt is like [io.ReaderAt.ReadAt] on the segment's file.
func (s *segment) readAt(b []byte, off int64) (n int, err error) {
	f := s.file
	if f == nil {
		if f, err = s.fs.Open(s.path); err != nil {
			return 0, err
		}
		defer f.Close()
	}
	return f.ReadAt(b, off)
}

func (s *segment) corrupt(off int64, format string, args ...any) error {
	return &CorruptError{File: s.path, Offset: off, Reason: fmt.Sprintf(format, args...)}
}

// aheadBytes is the maximum number of zero bytes preallocated after a segment's last record. New records overwrite the
// zeros, so fdatasync doesn't have to update the file size. When a record reaches the end of the file, more zeros are
// written and synced with it.
//
// On ext4, this cuts the time of a synced append by 25%. fallocate matches that only for small records. The size is
// kept small because writing 1 MiB of zeros would take several milliseconds.
const aheadBytes = 128 << 10

// largeRecord is the average log record size at which the log stops preallocating space with zeros. Writing each byte
// twice then costs more than updating the file's size with each sync.
const largeRecord = 32 << 10

// maxZeros is the largest number of zero bytes that any release preallocates after a segment's last record.
const maxZeros = 1 << 20

// zeros is never modified, so it takes no physical memory.
var zeros [maxZeros]byte

// keepBuffer is the largest record buffer that is kept for the next append.
const keepBuffer = 8 << 20

// writer is the position in the current segment at which records are appended.
type writer struct {
	seg    *segment
	start  int64  // end of the first record
	off    int64  // of the next record, a multiple of 8
	synced int64  // everything before this offset is synced
	seq    uint64 // of the next record
}

// writeRecord seals and writes the record in l.buf. If the write grows the file, it zero-fills the space ahead. An
// error puts the log in the failed state.
func (l *Log) writeRecord() error {
	w := &l.w
	// Store the synced offset in the record's header. Recovery uses it to tell corruption from a torn write.
	l.buf = sealRecord(l.buf, 0, header{segment: w.seg.number, seq: w.seq, offset: w.off, synced: w.synced})
	// A write that failed on a full disk can be repeated, because it was never
	// synced: the next write replaces whatever part of it reached the file.
	err := l.opt.Room.Retry(func() error {
		_, err := w.seg.file.WriteAt(l.buf, w.off)
		return err
	})
	end := w.off + int64(len(l.buf))
	l.meanRecord += (len(l.buf) - l.meanRecord) / 8
	if err == nil && end > w.seg.size.Load() {
		err = l.writeZeros(end)
	}
	if err != nil {
		return l.fail(err)
	}
	w.off = end
	w.seg.end.Store(end)
	w.seq++
	l.limitBuffer()
	return nil
}

// writeZeros preallocates space in the current segment by writing zeros from the given offset. It skips this if the
// average record is large. Running out of disk space is not an error.
func (l *Log) writeZeros(end int64) error {
	if l.meanRecord >= largeRecord {
		l.w.seg.size.Store(end)
		return nil
	}
	// Randomize how much is preallocated. Otherwise all members would extend their files while appending the same
	// entry, which would delay its commit.
	random := rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(l.opt.Seed))), l.w.seq).Uint64()
	ahead := aheadBytes - 8*int64(random%(aheadBytes/4/8)) // up to a quarter less, and a multiple of 8
	n, err := fsys.WriteZeros(l.w.seg.file, zeros[:min(ahead, max(0, l.opt.SegmentBytes-end))], end)
	size := end + int64(n)
	if fsys.IsFull(err) {
		if info, err := l.w.seg.file.Stat(); err == nil {
			size = max(end, info.Size()) // the failed write may have extended the file
		}
		err = nil
	}
	l.w.seg.size.Store(size)
	return err
}

func (l *Log) limitBuffer() {
	if cap(l.buf) > keepBuffer {
		l.buf = nil
	}
}

// sync makes all records durable. An error puts the log in the failed state.
func (l *Log) sync() error {
	if l.w.synced == l.w.off {
		return nil
	}
	start := time.Now()
	// Never sync again after an error. Linux may have marked the pages as clean, and would then report success.
	if err := l.w.seg.file.SyncData(); err != nil {
		return l.fail(err)
	}
	if l.opt.OnSync != nil {
		l.opt.OnSync(time.Since(start))
	}
	l.w.synced = l.w.off
	return nil
}

// writeLastMark syncs the log, and appends an empty record whose header states that all
// earlier records are synced. The next Open can then tell damage from an incomplete
// write.
func (l *Log) writeLastMark() error {
	if err := l.sync(); err != nil || l.w.off == l.w.start {
		return err
	}
	if err := l.updateSummary(true); err != nil {
		return err
	}
	l.buf = beginRecord(l.buf[:0])
	if err := l.writeRecord(); err != nil {
		return err
	}
	return l.sync()
}

// rotate starts a new segment. An error puts the log in the failed state.
func (l *Log) rotate() error {
	// Sync first: the new segment records the current one's length, and recovery treats a shorter file as corrupt.
	if err := l.sync(); err != nil {
		return err
	}
	b := begin{prev: l.w.seg.number, prevLen: l.w.off, mark: l.x.mark, last: l.x.last()}
	if err := l.startSegment(l.w.seg.number+1, l.w.seq, b, nil); err != nil {
		return l.fail(fmt.Errorf("begin segment: %w", err))
	}
	return l.updateSummary(true) // only the summary can show that the newest segment is lost
}

// copiedRecord is the size in bytes at which startSegment begins a further record for copied entries. Damage can make the
// rest of its record unreadable, so one large record would let a bad sector destroy all the entries after it.
const copiedRecord = 1 << 10

// startSegment creates a segment and makes it the current one. The first record gets sequence number seq. It holds b and
// the hard state. A copy of the given entries follows; they must be the last ones in the log.
func (l *Log) startSegment(number uint32, seq uint64, b begin, entries []*raftpb.Entry) error {
	l.buf = appendBegin(beginRecord(appendFileHeader(l.buf[:0])), b)
	// Each segment repeats the hard state, so that deleting older ones never loses the term or the vote.
	if l.x.hard != nil {
		l.buf = appendHardState(l.buf, l.x.hard)
	}
	// All earlier bytes count as synced in each record, because the file is renamed into place only after a sync.
	at := fileHeader // start of the unfinished record
	seal := func() {
		l.buf = sealRecord(l.buf, at, header{segment: number, seq: seq, offset: int64(at), synced: int64(at)})
		at, seq = len(l.buf), seq+1
	}
	locs := make([]location, len(entries))
	for i, e := range entries {
		if len(l.buf)-at >= copiedRecord {
			seal()
			l.buf = beginRecord(l.buf)
		}
		locs[i] = locate(e, number, int64(len(l.buf)))
		l.buf = appendEntry(l.buf, e)
	}
	if at > fileHeader { // a last record shows that the entries were synced, and keeps the hard state apart from them
		seal()
		if l.buf = beginRecord(l.buf); l.x.hard != nil {
			l.buf = appendHardState(l.buf, l.x.hard)
		}
	}
	seal()
	end := int64(len(l.buf))
	path := filepath.Join(l.dir, segmentName(number))
	f, err := l.createFile(path, l.buf)
	if err != nil {
		return err
	}
	l.limitBuffer()
	seg := l.newSegment(number, path, f, end)
	seg.end.Store(end)
	l.w = writer{seg: seg, start: end, off: end, synced: end, seq: seq}
	l.mu.Lock()
	defer l.mu.Unlock()
	copy(l.x.locs[len(l.x.locs)-len(locs):], locs)
	l.segments = append(l.segments, seg)
	return nil
}

// createFile atomically creates a file with the given content, by syncing a temporary file and renaming it. The file
// and its directory entry are durable on return.
func (l *Log) createFile(path string, content []byte) (f fsys.File, err error) {
	fs, tmp := l.opt.FS, path+tmpSuffix
	err = l.opt.Room.Retry(func() (err error) {
		f, err = fs.Create(tmp)
		return err
	})
	if err != nil {
		return nil, err
	}
	err = l.opt.Room.Retry(func() error {
		_, err := f.WriteAt(content, 0)
		return err
	})
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = l.opt.Room.Retry(func() error { return fs.Rename(tmp, path) })
	}
	// Sync the directory now. Appends sync only the file, so a crash could otherwise lose the whole file.
	if err == nil {
		err = fsys.MustSyncDir(fs, l.dir)
	}
	if err != nil {
		_ = f.Close()
		_ = fs.Remove(tmp)
		return nil, err
	}
	return f, nil
}
