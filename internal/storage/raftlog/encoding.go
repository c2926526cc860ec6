package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// These constants define the headers of segment files and of their records. The package
// documentation describes the format.
const (
	magic      = "muster.log\r\n"
	version    = 1
	fileHeader = 16 // size of magic and version
	recordHead = 40 // size of a record's header
)

// MaxAppendBytes is the size limit of one Append, including headers.
const MaxAppendBytes = 1 << 30

// The payload of a log record is a sequence of items. The first byte of each item is one
// of these type codes, or 0 for padding.
const (
	itemEntry   = 1
	itemHard    = 2
	itemReset   = 3
	itemCompact = 4
	itemBegin   = 5
)

// These are the encoded sizes, in bytes, of the items in a log record's payload.
const (
	entryHead = 28 // the data of the entry follows
	hardSize  = 32
	markSize  = 24
	beginSize = 40
)

var itemSizes = [...]int{itemEntry: entryHead, itemHard: hardSize, itemReset: markSize, itemCompact: markSize, itemBegin: beginSize}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	le         = binary.LittleEndian
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// header is the header of a record in a log segment.
type header struct {
	sum     uint32 // checksum of the payload
	length  uint32 // size of the payload, a multiple of 8
	segment uint32 // number of the segment
	seq     uint64
	offset  int64 // of this header in the segment
	synced  int64 // everything before this offset has been synced
}

func (h *header) put(b []byte) {
	le.PutUint32(b[4:], h.sum)
	le.PutUint32(b[8:], h.length)
	le.PutUint32(b[12:], h.segment)
	le.PutUint64(b[16:], h.seq)
	le.PutUint64(b[24:], uint64(h.offset))
	le.PutUint64(b[32:], uint64(h.synced))
	le.PutUint32(b, checksum(b[4:recordHead]))
}

// parseHeader decodes the record header in b, which was read at the given segment and
// offset. It returns false if b is not a valid header for that position.
func parseHeader(b []byte, segment uint32, offset int64) (header, bool) {
	h := header{
		sum: le.Uint32(b[4:]), length: le.Uint32(b[8:]), segment: le.Uint32(b[12:]),
		seq: le.Uint64(b[16:]), offset: int64(le.Uint64(b[24:])), synced: int64(le.Uint64(b[32:])),
	}
	// Check the position stored in the header, so that a log record embedded in a user's value isn't mistaken for a
	// real one.
	ok := h.segment == segment && h.offset == offset && h.length%8 == 0 && h.synced >= 0 && h.synced <= offset &&
		le.Uint32(b) == checksum(b[4:recordHead])
	return h, ok
}

func appendFileHeader(buf []byte) []byte { return le.AppendUint32(append(buf, magic...), version) }

// beginRecord appends space for the header of a log record. The caller appends the payload.
func beginRecord(buf []byte) []byte { return append(buf, make([]byte, recordHead)...) }

// sealRecord adds the padding to the log record that starts at buf[at:], and writes its header.
func sealRecord(buf []byte, at int, h header) []byte {
	for (len(buf)-at)%8 != 0 {
		buf = append(buf, 0)
	}
	payload := buf[at+recordHead:]
	h.length, h.sum = uint32(len(payload)), checksum(payload)
	h.put(buf[at:])
	return buf
}

// begin is the metadata at the start of a segment file. It names the previous segment,
// and the range of entries that the log held at that point.
type begin struct {
	prev    uint32 // number of the previous segment; 0: none
	prevLen int64  // number of bytes in it that belong to the log
	mark    Mark   // the log begins after this entry
	last    uint64 // last index of the log before the items that follow
}

// entry is a Raft entry decoded from a log record.
type entry struct {
	term, index uint64
	typ         byte
	data        []byte // part of the payload
}

// item is one decoded element of a log record's payload, such as a Raft entry or a hard
// state.
type item struct {
	kind  byte
	at    int   // offset in the payload
	entry entry // for itemEntry
	hard  *raftpb.HardState
	mark  Mark // for itemReset and itemCompact
	begin begin
}

func appendEntry(buf []byte, e *raftpb.Entry) []byte {
	at := len(buf)
	buf = append(buf, itemEntry, byte(e.GetType()), 0, 0)
	buf = le.AppendUint32(buf, uint32(len(e.GetData())))
	buf = le.AppendUint64(buf, e.GetTerm())
	buf = le.AppendUint64(buf, e.GetIndex())
	buf = le.AppendUint32(buf, crc32.Update(checksum(buf[at:]), castagnoli, e.GetData()))
	return append(buf, e.GetData()...)
}

func appendHardState(buf []byte, h *raftpb.HardState) []byte {
	buf = append(buf, itemHard, 0, 0, 0, 0, 0, 0, 0)
	buf = le.AppendUint64(buf, h.GetTerm())
	buf = le.AppendUint64(buf, h.GetVote())
	return le.AppendUint64(buf, h.GetCommit())
}

func appendMark(buf []byte, kind byte, m Mark) []byte {
	buf = append(buf, kind, 0, 0, 0, 0, 0, 0, 0)
	buf = le.AppendUint64(buf, m.Index)
	return le.AppendUint64(buf, m.Term)
}

func appendBegin(buf []byte, b begin) []byte {
	buf = append(buf, itemBegin, 0, 0, 0)
	buf = le.AppendUint32(buf, b.prev)
	buf = le.AppendUint64(buf, uint64(b.prevLen))
	buf = le.AppendUint64(buf, b.mark.Index)
	buf = le.AppendUint64(buf, b.mark.Term)
	return le.AppendUint64(buf, b.last)
}

// parseItem parses the log record item at the start of b and returns it with its size. Padding has kind 0 and size
// len(b).
func parseItem(b []byte) (it item, size int, err error) {
	it.kind = b[0]
	if it.kind == 0 {
		if len(b) > 7 || len(bytes.Trim(b, "\x00")) > 0 {
			err = errors.New("invalid padding")
		}
		return it, len(b), err
	}
	// An unknown item can't be skipped: it may remove or replace entries.
	if int(it.kind) >= len(itemSizes) {
		return it, 0, fmt.Errorf("unknown item %d, written by a newer version", it.kind)
	}
	size = itemSizes[it.kind]
	if it.kind == itemEntry && len(b) >= size {
		size += int(min(int64(le.Uint32(b[4:])), int64(len(b)))) // a damaged length may overflow an int of 32 bits
	}
	if len(b) < size {
		return it, 0, errors.New("the record ends within an item")
	}
	switch it.kind {
	case itemEntry:
		it.entry, err = parseEntry(b[:size])
	case itemHard:
		it.hard = &raftpb.HardState{Term: new(le.Uint64(b[8:])), Vote: new(le.Uint64(b[16:])), Commit: new(le.Uint64(b[24:]))}
	case itemReset, itemCompact:
		it.mark = Mark{Index: le.Uint64(b[8:]), Term: le.Uint64(b[16:])}
	case itemBegin:
		it.begin = begin{
			prev: le.Uint32(b[4:]), prevLen: int64(le.Uint64(b[8:])),
			mark: Mark{Index: le.Uint64(b[16:]), Term: le.Uint64(b[24:])}, last: le.Uint64(b[32:]),
		}
	}
	return it, size, err
}

// eachItem calls f for every item of a log record's payload, in order, without the padding.
func eachItem(payload []byte, f func(item) error) error {
	for at := 0; at < len(payload); {
		it, size, err := parseItem(payload[at:])
		it.at = at
		if err == nil && it.kind != 0 {
			err = f(it)
		}
		if err != nil {
			return err
		}
		at += size
	}
	return nil
}

// parseEntry decodes a Raft entry, which must fill b, and verifies its checksum.
func parseEntry(b []byte) (entry, error) {
	if len(b) < entryHead || b[0] != itemEntry {
		return entry{}, errors.New("there is no entry")
	}
	if n := le.Uint32(b[4:]); uint64(n) != uint64(len(b)-entryHead) {
		return entry{}, fmt.Errorf("entry of %d bytes, want %d", n, len(b)-entryHead)
	}
	if crc32.Update(checksum(b[:entryHead-4]), castagnoli, b[entryHead:]) != le.Uint32(b[entryHead-4:]) {
		return entry{}, errors.New("the checksum of the entry does not match")
	}
	return entry{typ: b[1], term: le.Uint64(b[8:]), index: le.Uint64(b[16:]), data: b[entryHead:]}, nil
}

// message converts e to a raftpb.Entry, whose Data shares e's memory.
func (e entry) message() *raftpb.Entry {
	m := &raftpb.Entry{Term: new(e.term), Index: new(e.index), Type: new(raftpb.EntryType(e.typ))}
	if len(e.data) > 0 {
		m.Data = e.data[:len(e.data):len(e.data)]
	}
	return m
}

// entrySize returns the size that Raft counts for an entry: that of its protobuf
// encoding with all fields present.
func entrySize(term, index uint64, data int) uint64 {
	n := 2 + 1 + protowire.SizeVarint(term) + 1 + protowire.SizeVarint(index)
	if data > 0 {
		n += 1 + protowire.SizeBytes(data)
	}
	return uint64(n)
}
