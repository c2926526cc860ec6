package raftlog

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// read fills r from the segments.
func (r *Remains) read() error {
	numbers, _, err := listSegments(r.log.opt.FS, r.log.dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if r.summary, err = r.log.readSummary(); err != nil {
		return err
	}
	r.OpenEnd, r.StaleHard = true, true // until a segment begins
	if len(numbers) > 0 {
		r.Segment = numbers[len(numbers)-1]
	}
	chain, err := r.openChain(numbers)
	for _, k := range chain {
		if err == nil {
			err = r.readSegment(k)
		}
	}
	// The summary file has a second copy of the term and vote, which makes up for a lost hard state. Trust that copy
	// unless the log has a later term. That happens only after running an earlier release, which doesn't update the
	// file.
	if r.Hard = r.summary.restoreVote(r.Hard); r.summary.term >= max(r.Hard.GetTerm(), r.Term(r.Last), 1) {
		r.StaleHard = false
	}
	return err
}

// openChain opens the segments of a damaged log, and returns them oldest first. If a segment's link to its
// predecessor is lost, it continues with the next lower number; the length of that segment is then unknown.
func (r *Remains) openChain(numbers []uint32) (chain []link, err error) {
	var next begin // of the segment after this one; zero if it is damaged
	for _, n := range slices.Backward(numbers) {
		if next.prev != 0 && n > next.prev {
			continue // a restart has replaced the segment
		}
		seg, err := r.log.openSegment(n)
		if fsys.IsLost(err) {
			r.Damage = cmp.Or(r.Damage, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		r.log.segments = slices.Insert(r.log.segments, 0, seg)
		limit := int64(-1)
		if n == next.prev {
			limit = next.prevLen
		}
		chain = slices.Insert(chain, 0, link{seg: seg, limit: limit})
		k, err := readFirstRecord(seg)
		if err != nil && !isCorrupt(err) {
			return nil, err
		}
		r.Damage, next = cmp.Or(r.Damage, err), k.begin
		if err == nil && next.prev == 0 {
			break
		}
	}
	return chain, nil
}

func isCorrupt(err error) bool {
	_, corrupt := errors.AsType[*CorruptError](err)
	return corrupt
}

// readSegment adds the readable entries of a possibly damaged segment to r.
func (r *Remains) readSegment(k link) error {
	s := scanner{seg: k.seg, limit: k.seg.size.Load(), off: fileHeader}
	if k.limit >= 0 {
		s.limit = min(s.limit, k.limit)
	}
	for {
		h, payload, ok, err := s.next()
		switch {
		case ok:
			if err := r.readRecord(k.seg, h.offset, payload); err != nil {
				return err
			}
			continue
		case err != nil && !isCorrupt(err):
			return err
		case s.off == k.limit:
			return nil
		case err == nil && k.seg.number == r.Segment && s.off > fileHeader:
			if mark, err := s.findSyncMark(); err == nil && mark == 0 {
				return r.readTail(&s)
			}
		}
		end, err := s.findRecord()
		if err != nil {
			return err
		}
		if end < s.limit || k.limit >= 0 || k.seg.number == r.Segment {
			r.Damage = cmp.Or(r.Damage, k.seg.corrupt(s.off, "the record is damaged or missing"))
		}
		// Bytes that can't be decoded may have held entries or a vote. Treat the last index and the hard state as
		// uncertain until they appear again in a later record.
		if whole := r.readDamaged(&s, end); !whole || end == s.limit && end != k.limit {
			r.OpenEnd, r.StaleHard = true, true
		}
		if end == s.limit {
			return nil
		}
		s.off, s.seq = end, 0
	}
}

// readTail reads what follows the last valid record of the newest segment.
func (r *Remains) readTail(s *scanner) error {
	t, err := s.examineTail()
	if err != nil && !isCorrupt(err) {
		return err
	}
	if err == nil && !t.damaged && r.summary.seq < s.seq {
		r.Torn = !t.empty
		return nil
	}
	r.Damage = cmp.Or(r.Damage, s.seg.corrupt(s.off, "the end of the log is damaged or missing"))
	if t.known && r.summary.seq <= s.seq { // there is only one more record
		b, err := s.bytes(s.off, recordHead)
		if err != nil {
			return err
		}
		if h, ok := parseHeader(b, s.seg.number, s.off); ok && r.readDamaged(s, s.off+recordHead+int64(h.length)) {
			return nil
		}
	}
	r.OpenEnd, r.StaleHard = true, true
	return nil
}

// findRecord returns the offset of the next valid header after s.off, or s.limit if there is none.
func (s *scanner) findRecord() (int64, error) {
	for off := s.off + 8; off+recordHead <= s.limit; off += 8 {
		b, err := s.bytes(off, recordHead)
		if isCorrupt(err) { // the disk can't read this part
			off += scanWindow
			continue
		}
		if err != nil {
			return 0, err
		}
		if _, ok := parseHeader(b, s.seg.number, off); ok {
			return off, nil
		}
	}
	return s.limit, nil
}

// readRecord reads the intact payload of the record at the given offset.
func (r *Remains) readRecord(seg *segment, off int64, payload []byte) error {
	err := eachItem(payload, func(it item) error {
		switch it.kind {
		case itemEntry:
			r.put(it.entry, Intact, seg, off+recordHead+int64(it.at))
		case itemHard:
			r.Hard, r.StaleHard = it.hard, false
		case itemReset:
			r.slots, r.mark, r.Last, r.OpenEnd = r.slots[:0], it.mark, it.mark.Index, false
		case itemCompact:
			r.mark = it.mark
		case itemBegin:
			r.truncate(it.begin.last, 0)
			r.mark = it.begin.mark
		}
		return nil
	})
	if err != nil {
		return seg.corrupt(off, "%s", err)
	}
	return nil
}

// readDamaged salvages entries from the damaged record in [s.off, end), using their individual checksums. It reports
// whether it identified every item in the record. It never scans for the start of an entry, because user data may look
// like one.
func (r *Remains) readDamaged(s *scanner, end int64) (whole bool) {
	if end-s.off < recordHead {
		return false
	}
	record, err := s.bytes(s.off, int(min(end-s.off, MaxAppendBytes)))
	if err != nil {
		return false
	}
	if payload := record[recordHead:]; checksum(payload) == le.Uint32(record[4:]) { // only the header is damaged
		return r.readRecord(s.seg, s.off, payload) == nil
	}
	for at := recordHead; len(record)-at >= 8; { // the rest is padding
		b := record[at:]
		it, size, err := parseItem(b)
		switch {
		case it.kind == itemEntry && err == nil:
			r.put(it.entry, Intact, s.seg, s.off+int64(at))
		case it.kind == itemEntry && size > 0 && le.Uint64(b[16:]) == r.Last+1 && !r.OpenEnd:
			e := entry{term: le.Uint64(b[8:]), index: r.Last + 1}
			r.put(e, r.conditionOf(b[:size]), s.seg, s.off+int64(at))
		case it.kind == itemBegin && err == nil && s.off == fileHeader && at == recordHead:
		case err != nil || !bytes.Equal(b[1:8], zeros[:7]) || it.kind != itemHard && it.kind != itemCompact:
			return false
		case it.kind == itemHard:
			// A hard state has no checksum of its own, so it may be the damaged part.
			r.StaleHard = true
		}
		at += size
	}
	return true
}

// conditionOf classifies an entry with a bad checksum as Lost or DataLost. b is the encoding of entry r.Last+1.
func (r *Remains) conditionOf(b []byte) Condition {
	// Trust the damaged entry's header only if it describes a normal, non-empty entry in the previous entry's term.
	// Empty entries usually start a new term, so one that doesn't may have a corrupt term field.
	if raftpb.EntryType(b[1]) != raftpb.EntryNormal || le.Uint64(b[8:]) != r.Term(r.Last) || len(b) == entryHead {
		return Lost
	}
	// Return DataLost only if the entry was not a configuration change. The type byte itself may be damaged, so set it
	// to EntryConfChangeV2 and see whether the checksum then matches.
	b = bytes.Clone(b)
	b[1] = byte(raftpb.EntryConfChangeV2)
	if _, err := parseEntry(b); err == nil { // the type is what was damaged
		return Lost
	}
	return DataLost
}

// put records that entry e is stored at offset off in seg, and drops any entries with the same or a higher index.
func (r *Remains) put(e entry, c Condition, seg *segment, off int64) {
	r.truncate(e.index-1, e.term)
	p := location{term: e.term, off: off, segment: seg.number, size: uint32(len(e.data))}
	r.slots, r.Last = append(r.slots, slot{location: p, index: e.index, condition: c}), e.index
}

// truncate drops the entries after index last. term is the next entry's term, or 0 if unknown.
func (r *Remains) truncate(last, term uint64) {
	if last < r.Last {
		at, _ := r.search(last + 1)
		r.slots = r.slots[:at]
	}
	// If the term changes across an unreadable part of the log, that part may hold a new leader's replacements for
	// earlier entries. Mark the preceding uncommitted entries as possibly replaced.
	if n := len(r.slots); r.OpenEnd && n > 0 && r.slots[n-1].term != term {
		for i := n - 1; i >= 0 && r.slots[i].index > r.Hard.GetCommit(); i-- {
			r.slots[i].maybeReplaced = true
		}
	}
	r.Last, r.OpenEnd = last, false
}
