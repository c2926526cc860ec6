package raftlog

import (
	"bytes"
	"slices"
)

// This file distinguishes corruption from a torn write at the end of the log. A torn write can only leave zeros, in
// whole sectors of a record or at the ends of sectors. Any other wrong byte therefore proves corruption. Zeros prove
// nothing: corruption can produce them too, and they may even hide later records.

// sectorSize is the smallest unit in which a disk writes.
const sectorSize = 512

// tail describes what follows the last valid record of the newest segment.
type tail struct {
	empty   bool // there are only zeros, or nothing was written
	damaged bool // a crash can't explain the bytes
	known   bool // there is exactly one record, with one wrong byte
	last    Mark // if known: the last entry of that record, or zero if it has none
}

// examineTail examines the bytes after the last valid record, at which s has stopped.
func (s *scanner) examineTail() (tail, error) {
	end, err := s.endOfData()
	// Nothing is lost if only zeros follow the last valid record, or if a clean Close wrote that record: any bytes
	// after it were never acknowledged.
	if err != nil || end == s.off || s.closed {
		return tail{empty: true}, err
	}
	if s.limit-s.off <= recordHead {
		return tail{}, nil
	}
	// Read the record's header and the first byte of its payload. That byte is a nonzero type code, so it shows whether
	// the write got past the header.
	b, err := s.bytes(s.off, recordHead+1)
	if err != nil {
		return tail{}, err
	}
	head := span{s.off, slices.Clone(b)}
	h, intact := parseHeader(head.b, s.seg.number, s.off)
	if !intact {
		var at int
		if h, at = correctHeader(head, s.seg.number); at < 0 || head.cut(at, at+1) {
			return tail{damaged: !head.cut(0, recordHead)}, nil
		}
	}
	start := s.off + recordHead
	if int64(h.length) > s.limit-start {
		return tail{damaged: !intact}, nil
	}
	if b, err = s.bytes(start, int(h.length)); err != nil {
		return tail{}, err
	}
	payload := span{start, slices.Clone(b)}
	damaged := !intact || payload.hasDamagedEntry()
	if checksum(payload.b) == h.sum && intact {
		return tail{}, nil // the record has the wrong sequence number
	}
	if checksum(payload.b) != h.sum && !payload.correct(h.sum) {
		return tail{damaged: damaged}, nil
	}
	// Correcting a byte to match the checksum has a small chance of producing the wrong content. So use the corrected
	// record only to learn how far the log may have reached, and discard its entries.
	last, ok := lastEntry(payload.b)
	return tail{damaged: true, known: ok && end <= start+int64(h.length), last: last}, nil
}

// endOfData returns the offset after the last byte that is not zero, or s.off if that is higher.
func (s *scanner) endOfData() (int64, error) {
	for end := s.limit; end > s.off; {
		n := min(end-s.off, maxZeros)
		end -= n
		b, err := s.bytes(end, int(n))
		if err != nil {
			return 0, err
		}
		if !bytes.Equal(b, zeros[:n]) {
			return end + int64(len(bytes.TrimRight(b, "\x00"))), nil
		}
	}
	return s.off, nil
}

// span holds a copy of a byte range of a log segment.
type span struct {
	off int64
	b   []byte
}

// sectorEnd returns the index in p.b at which the sector with p.b[i] ends, or len(p.b) if that is lower.
func (p span) sectorEnd(i int) int {
	return min(len(p.b), i+sectorSize-int((p.off+int64(i))%sectorSize))
}

// cut reports whether a torn write may have affected p.b[from:to], that is, whether a run of zeros extends from one of
// those bytes to the end of its sector.
func (p span) cut(from, to int) bool {
	for i := from; i < to; i = p.sectorEnd(i) {
		end := p.sectorEnd(i)
		if allZero(p.b[min(end, to)-1 : end]) {
			return true
		}
	}
	return false
}

// allZero reports whether b, which is not longer than a sector, has only zeros.
func allZero(b []byte) bool { return bytes.Equal(b, zeros[:len(b)]) }

// hasDamagedEntry reports whether the log record payload p has an invalid entry that a torn write can't have caused.
func (p span) hasDamagedEntry() bool {
	for at := 0; at < len(p.b); {
		it, size, err := parseItem(p.b[at:])
		if err != nil {
			return it.kind == itemEntry && size > 0 && !p.cut(at, at+size)
		}
		at += size
	}
	return false
}

// correctHeader tries to repair the log record header at the start of p by changing a single byte. It returns the
// repaired header and that byte's index, which is -1 on failure.
func correctHeader(p span, segment uint32) (header, int) {
	b := slices.Clone(p.b)
	for at := range recordHead {
		for range 256 { // the last round restores the byte
			b[at]++
			if h, ok := parseHeader(b, segment, p.off); ok {
				return h, at
			}
		}
	}
	return header{}, -1
}

// correct tries to change one byte of the log record payload p so that its checksum equals sum, and reports whether it
// succeeded. It doesn't change a byte that a torn write may have zeroed.
func (p span) correct(sum uint32) bool {
	for i := 0; i < len(p.b); i = p.sectorEnd(i) {
		if allZero(p.b[i:p.sectorEnd(i)]) {
			return false // in a long record, some byte would fit by chance
		}
	}
	var byTopByte [256]byte
	for i, v := range castagnoli {
		byTopByte[v>>24] = byte(i)
	}
	// A CRC is linear: the XOR of two checksums is the CRC of the XOR of their data. So run the CRC backwards from that
	// difference. If only one byte is wrong, the CRC state drops below 256 on reaching that byte.
	diff := checksum(p.b) ^ sum
	for at := len(p.b) - 1; at >= 0; at-- {
		i := byTopByte[diff>>24]
		if diff = (diff^castagnoli[i])<<8 | uint32(i); diff < 256 && !p.cut(at, at+1) {
			p.b[at] ^= byte(diff)
			return true
		}
	}
	return false
}

// lastEntry returns the index and term of the last entry or Batch.Reset in a log record's payload, or zero if there is
// none. ok is false if the payload is invalid.
func lastEntry(payload []byte) (last Mark, ok bool) {
	err := eachItem(payload, func(it item) error {
		switch it.kind {
		case itemEntry:
			last = Mark{Index: it.entry.index, Term: it.entry.term}
		case itemReset:
			last = it.mark
		}
		return nil
	})
	return last, err == nil
}
