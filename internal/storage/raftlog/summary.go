package raftlog

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// The package documentation describes the format of the summary file.
const (
	summaryName    = ".summary"
	summaryVersion = 1
	summarySize    = 64   // of one copy
	summaryStride  = 4096 // distance between the two copies, so that they share no sector
)

// summary is the content of the log's summary file: the facts that must outlive damage at the end of the newest
// segment.
type summary struct {
	seq        uint64 // sequence number of a record that was synced; later records may be synced too
	term, vote uint64 // of the hard state
	doubt      Doubt
}

// encode writes s to b, which must be summarySize bytes long. count is a write counter that tells readers which copy of
// the summary in the file is newer.
func (s summary) encode(b []byte, count uint64) {
	clear(b)
	le.PutUint32(b[4:], summaryVersion)
	for i, v := range [...]uint64{count, s.seq, s.term, s.vote, s.doubt.Term, s.doubt.Index} {
		le.PutUint64(b[8+8*i:], v)
	}
	if s.doubt.Damaged {
		b[56] = 1
	}
	le.PutUint32(b, checksum(b[4:]))
}

// decodeSummary decodes one of the summary file's two copies and its write counter, which is 0 for an invalid copy.
func decodeSummary(b []byte) (s summary, count uint64) {
	if le.Uint32(b) != checksum(b[4:]) || le.Uint32(b[4:]) != summaryVersion {
		return summary{}, 0
	}
	return summary{
		seq:   le.Uint64(b[16:]),
		term:  le.Uint64(b[24:]),
		vote:  le.Uint64(b[32:]),
		doubt: Doubt{Term: le.Uint64(b[40:]), Index: le.Uint64(b[48:]), Damaged: b[56] == 1},
	}, le.Uint64(b[8:])
}

// restoreVote returns the given hard state, updated with the term and vote from s if those are newer.
func (s summary) restoreVote(hard *raftpb.HardState) *raftpb.HardState {
	// Use the summary file's term and vote only if they are newer than the hard state: a higher term, or a vote that
	// the hard state lacks in the same term. The file can be older, because earlier releases don't update it.
	if s.term > hard.GetTerm() || s.term == hard.GetTerm() && s.vote != 0 && hard.GetVote() == 0 {
		return &raftpb.HardState{Term: new(s.term), Vote: new(s.vote), Commit: new(hard.GetCommit())}
	}
	return hard
}

// summaryFile is the open summary file. Only the goroutine that appends uses it.
type summaryFile struct {
	file  fsys.File // nil in a read-only log
	saved summary   // as last written
	count uint64    // of the last write
	next  int64     // offset of the copy that is written next; the other copy is synced
	buf   [summarySize]byte
}

func (f *summaryFile) close() {
	if f.file != nil {
		_ = f.file.Close() // all that has to be durable was synced
		f.file = nil
	}
}

// readSummary reads both copies of the log summary from the summary file, and returns the newest valid one. It returns
// the zero value if there is none, as in a log written by an earlier release.
func (l *Log) readSummary() (newest summary, err error) {
	f, err := l.opt.FS.Open(filepath.Join(l.dir, summaryName))
	if errors.Is(err, os.ErrNotExist) || fsys.IsLost(err) {
		return summary{}, nil
	}
	if err != nil {
		return summary{}, err
	}
	defer f.Close()
	var highest uint64
	for _, off := range []int64{0, summaryStride} {
		b := make([]byte, summarySize)
		if _, err := f.ReadAt(b, off); err != nil && !errors.Is(err, io.EOF) && !fsys.IsLost(err) {
			return summary{}, fmt.Errorf("read %s: %w", summaryName, err)
		}
		if s, count := decodeSummary(b); count > highest {
			newest, highest = s, count
		}
	}
	return newest, nil
}

// createSummary durably replaces the summary file. Open must call it before starting a new segment. That step discards
// any incomplete tail of the log, leaving the summary file as the only evidence that entries may be missing.
func (l *Log) createSummary() error {
	// Copy the term and vote from the old summary file, not from the log. The file must hold only durable values, and
	// the log's may be unsynced until Open has copied them into a new segment.
	s := summary{term: l.summary.saved.term, vote: l.summary.saved.vote, doubt: l.doubt}
	b := make([]byte, summaryStride+summarySize)
	s.encode(b[:summarySize], 1)
	copy(b[summaryStride:], b[:summarySize])
	f, err := l.createFile(filepath.Join(l.dir, summaryName), b)
	l.summary = summaryFile{file: f, saved: s, count: 1}
	return err
}

// updateSummary is like writeSummary, but an error makes the log fail.
func (l *Log) updateSummary(sync bool) error {
	if err := l.writeSummary(sync); err != nil {
		return l.fail(err)
	}
	return nil
}

// writeSummary notes in the summary file that all log records are synced. It syncs that file if sync is set, or if
// the term, the vote or [Log.Doubt] has changed. So an ordinary append costs no second sync.
func (l *Log) writeSummary(sync bool) error {
	l.endDoubtIfCovered()
	f := &l.summary
	s := summary{seq: f.saved.seq, term: l.x.hard.GetTerm(), vote: l.x.hard.GetVote(), doubt: l.doubt}
	sync = sync || s != f.saved
	s.seq = l.w.seq - 1
	f.count++
	s.encode(f.buf[:], f.count)
	err := l.opt.Room.Retry(func() error {
		_, err := f.file.WriteAt(f.buf[:], f.next)
		return err
	})
	if err == nil && sync {
		err = f.file.SyncData()
		f.next = summaryStride - f.next // a crash during a later write must not destroy this copy
	}
	f.saved = s
	return err
}
