package raftlog

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// link describes one segment file during recovery. Each segment names its predecessor, so
// the segments form a chain.
type link struct {
	seg   *segment
	begin begin
	start int64 // end of the first record
	limit int64 // end of the last record, as the next segment states it; -1 in the newest segment
}

// recover loads the log and, unless it is read-only, starts a new segment.
func (l *Log) recover() error {
	numbers, incomplete, err := listSegments(l.opt.FS, l.dir)
	// Delete the temporary segment files. Appends begin only after the rename, so no acknowledged data is lost.
	for _, name := range incomplete {
		if err == nil && !l.opt.ReadOnly {
			err = l.removeFile(name)
		}
	}
	if err != nil || len(numbers) == 0 && l.opt.ReadOnly {
		return err
	}
	if len(numbers) == 0 {
		if err := fsys.SyncAncestors(l.opt.FS, l.dir); err != nil {
			return err
		}
		if err := l.createSummary(); err != nil {
			return err
		}
		return l.startSegment(1, 1, begin{}, nil)
	}
	chain, err := l.openChain(numbers)
	if err != nil {
		return err
	}
	var s scanner
	for _, k := range chain {
		if s, err = l.replay(k, s.window); err != nil {
			return err
		}
		k.seg.end.Store(s.off)
	}
	s.seg.end.Store(s.synced) // continueAfter copies the rest
	l.torn = s.torn()
	if missing := l.x.missing; missing != nil {
		file := filepath.Join(l.dir, segmentName(chain[0].begin.prev))
		return &CorruptError{File: file, Reason: fmt.Sprintf("the file is missing, and with it entries from %d to %d",
			missing.Index+1, l.x.mark.Index)}
	}
	if err := l.recoverDoubt(&s); err != nil {
		return err
	}
	// Let the caller reject the log now, while its segments are unchanged. continueAfter discards an incomplete end of
	// the log, and with it the evidence that entries were lost.
	if l.opt.Accept != nil {
		if err := l.opt.Accept(l.x.last()); err != nil {
			return err
		}
	}
	if l.opt.ReadOnly {
		return nil
	}
	return l.continueAfter(chain, s, numbers)
}

// listSegments returns the numbers of the segments in dir in ascending order, and the names of the temporary files of
// segments that were not completed. It ignores all other files.
func listSegments(fs fsys.FS, dir string) (numbers []uint32, incomplete []string, err error) {
	names, err := fs.List(dir)
	for _, name := range names {
		base, temporary := strings.CutSuffix(name, tmpSuffix)
		if n, ok := parseSegmentName(base); ok && temporary {
			incomplete = append(incomplete, name)
		} else if ok {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers, incomplete, err
}

func (l *Log) removeFile(name string) error {
	if err := l.opt.FS.Remove(filepath.Join(l.dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// openChain opens the newest segment and its predecessors, as far as they exist,
// and returns them oldest first.
func (l *Log) openChain(numbers []uint32) ([]link, error) {
	var chain []link
	n, limit := numbers[len(numbers)-1], int64(-1)
	for {
		seg, err := l.openSegment(n)
		if err != nil {
			return nil, err
		}
		l.segments = slices.Insert(l.segments, 0, seg)
		k, err := readFirstRecord(seg)
		if err != nil {
			return nil, err
		}
		if k.limit = limit; limit > seg.size.Load() || limit >= 0 && limit < k.start {
			return nil, seg.corrupt(seg.size.Load(), "the next segment expects this one to have %d bytes", limit)
		}
		chain = append(chain, k)
		// Follow each segment's reference to its predecessor rather than the order of file names. A deleted segment may
		// reappear after a crash, with entries that were since overwritten.
		n, limit = k.begin.prev, k.begin.prevLen
		if _, found := slices.BinarySearch(numbers, n); !found {
			slices.Reverse(chain)
			return chain, nil
		}
	}
}

// openSegment opens an existing segment for reading. A short segment keeps no file open: each start of the node leaves
// one, and hundreds of them could use up the process's file descriptors.
func (l *Log) openSegment(number uint32) (*segment, error) {
	path := filepath.Join(l.dir, segmentName(number))
	f, err := l.opt.FS.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil || info.Size() < l.opt.SegmentBytes/8 {
		_ = f.Close()
		f = nil
	}
	if err != nil {
		return nil, err
	}
	return l.newSegment(number, path, f, info.Size()), nil
}

// readFirstRecord validates a segment's file header and decodes its first record. That
// record is synced before the file is renamed into place, so an incomplete record means
// corruption and not a torn write.
func readFirstRecord(seg *segment) (link, error) {
	s := scanner{seg: seg, limit: seg.size.Load(), off: fileHeader}
	if s.limit < fileHeader {
		return link{}, seg.corrupt(0, "file of %d bytes has no header", s.limit)
	}
	b, err := s.bytes(0, fileHeader)
	if err != nil {
		return link{}, err
	}
	if string(b[:len(magic)]) != magic {
		return link{}, seg.corrupt(0, "invalid file header")
	}
	if v := le.Uint32(b[len(magic):]); v != version {
		return link{}, seg.corrupt(int64(len(magic)), "format version %d, this build reads %d", v, version)
	}
	_, payload, ok, err := s.next()
	if err != nil {
		return link{}, err
	}
	if !ok || len(payload) == 0 {
		return link{}, seg.corrupt(fileHeader, "the first record is incomplete")
	}
	it, _, err := parseItem(payload)
	if err != nil || it.kind != itemBegin {
		return link{}, seg.corrupt(fileHeader, "the first record does not begin a segment")
	}
	if it.begin.prev >= seg.number || it.begin.prevLen < 0 {
		return link{}, seg.corrupt(fileHeader, "invalid previous segment %d of %d bytes", it.begin.prev, it.begin.prevLen)
	}
	return link{seg: seg, begin: it.begin, start: s.off}, nil
}

// replay reads the records of a segment into the index, with window as the read buffer.
// The returned scanner is at the end of the last complete record.
func (l *Log) replay(k link, window []byte) (scanner, error) {
	s := scanner{seg: k.seg, limit: k.seg.size.Load(), off: fileHeader, synced: k.start, window: window[:0]}
	if k.limit >= 0 {
		s.limit = k.limit
	}
	for {
		h, payload, ok, err := s.next()
		if err != nil {
			return s, err
		}
		if !ok {
			return s, k.checkEnd(&s)
		}
		if err := l.replayRecord(k.seg, h, payload); err != nil {
			return s, k.seg.corrupt(h.offset, "%s", err)
		}
	}
}

// checkEnd returns an error if records are missing after the place where the
// scanner stopped.
func (k link) checkEnd(s *scanner) error {
	// An older segment was synced up to k.limit before the next was created, so a bad record in it is corruption.
	if k.limit >= 0 {
		if s.off != k.limit {
			return k.seg.corrupt(s.off, "bad record before the segment's end at byte %d", k.limit)
		}
		return nil
	}
	// A valid log record after the bad one doesn't prove corruption, because unsynced writes reach the disk in any
	// order. But each record's header says how far the file was synced. If that includes the bad record, the bad record
	// was durable, and may have been acknowledged.
	mark, err := s.findSyncMark()
	if err != nil {
		return err
	}
	if mark > 0 {
		return k.seg.corrupt(s.off, "the record is damaged, although a later record at byte %d shows that it was synced", mark)
	}
	return nil
}

func (l *Log) replayRecord(seg *segment, h header, payload []byte) error {
	return eachItem(payload, func(it item) error {
		switch it.kind {
		case itemEntry:
			e := it.entry
			return l.x.put(e.index, location{
				term: e.term, off: h.offset + recordHead + int64(it.at), segment: seg.number, size: uint32(len(e.data)),
			})
		case itemHard:
			l.x.hard = it.hard
		case itemReset:
			l.x.reset(it.mark)
		case itemCompact:
			return l.x.compact(it.mark)
		case itemBegin:
			if h.offset != fileHeader || it.at != 0 {
				return errors.New("a segment header appears in the middle of a segment")
			}
			return l.x.begin(it.begin)
		}
		return nil
	})
}

// continueAfter finishes recovery by starting a new segment. The scanner s must have read the newest existing segment,
// and the numbers slice lists all segments on disk.
//
// After a failed fsync, entries may exist only in the page cache, so any that are not known to be synced are moved to
// the new segment. If that leaves the old segment empty, it is dropped. The entries of short segments are moved too, so
// that restarts don't accumulate files.
func (l *Log) continueAfter(chain []link, s scanner, numbers []uint32) error {
	x, newest := &l.x, chain[len(chain)-1]
	last := x.last() // the last entry that is not copied
	for last > x.mark.Index && x.at(last).segment == newest.seg.number && x.at(last).off >= s.synced {
		last--
	}
	dropped := newest // the oldest segment that the new one may replace
	if short := l.segmentsToMerge(chain); short != nil {
		dropped = short[0]
		for last > x.mark.Index && x.at(last).segment >= dropped.seg.number {
			last--
		}
	}
	copied := make([]*raftpb.Entry, x.last()-last)
	r := diskRead{first: last + 1, locs: x.locs[last-x.mark.Index:], segments: l.segments}
	if err := r.readInto(copied); err != nil {
		return err
	}
	b := begin{prev: newest.seg.number, prevLen: s.synced, mark: x.mark, last: last}
	if last == x.mark.Index || x.at(last).segment != newest.seg.number {
		b.prev, b.prevLen = dropped.begin.prev, dropped.begin.prevLen
	}
	if newest.seg.number == math.MaxUint32 {
		return fmt.Errorf("no segment number is left after %s", newest.seg.path)
	}
	if err := l.createSummary(); err != nil {
		return err
	}
	if err := l.startSegment(newest.seg.number+1, s.seq, b, copied); err != nil {
		return err
	}
	// If the copies take several records, only the summary file can show that the last ones were cut off.
	if err := l.writeSummary(l.w.seq > s.seq+1); err != nil {
		return err
	}
	// Delete old segments last, once the hard state and the copied entries are durable in the new segment.
	return l.removeUnneeded(b.prev, numbers)
}

// minMerged is the smallest number of segments that Open merges into one, so that most starts copy nothing.
const minMerged = 8

// segmentsToMerge returns the short segments at the end of chain that Open should copy into its new segment, or nil.
// Together they have at most 1 MiB of records by default, and less on a nearly full disk, where Open must still succeed.
func (l *Log) segmentsToMerge(chain []link) []link {
	if len(chain) < minMerged {
		return nil
	}
	left, first := l.opt.SegmentBytes/64, len(chain)
	if disk, err := l.opt.FS.Usage(l.dir); err == nil {
		left = min(left, int64(disk.Free/8))
	}
	for ; first > 0 && chain[first-1].seg.end.Load() <= left; first-- {
		left -= chain[first-1].seg.end.Load()
	}
	if len(chain)-first < minMerged {
		return nil
	}
	return chain[first:]
}

// removeUnneeded removes the segments that are not part of the log. numbers lists the
// segments found on disk. prev is the number of the segment before the current one.
func (l *Log) removeUnneeded(prev uint32, numbers []uint32) error {
	first := l.x.firstNeeded(l.w.seg.number)
	var needed []*segment
	for _, s := range l.segments {
		if s == l.w.seg || s.number >= first && s.number <= prev {
			needed = append(needed, s)
		} else {
			s.release()
		}
	}
	l.segments = needed
	for _, n := range numbers {
		if !slices.ContainsFunc(needed, func(s *segment) bool { return s.number == n }) {
			if err := l.removeFile(segmentName(n)); err != nil {
				return err
			}
		}
	}
	return nil
}
