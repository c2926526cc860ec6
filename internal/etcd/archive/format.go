package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/musterhq/muster/internal/etcd/journal"
)

// formatVersion is the version of the layout and of the files; see docs/backup-format.md.
const formatVersion = 1

// ErrDamaged is wrapped by errors about the content of a file, as opposed to a failure to read it.
var ErrDamaged = errors.New("damaged backup")

func damaged(name, format string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", ErrDamaged, name, fmt.Sprintf(format, args...))
}

func newerFormat(name string, version int) error {
	return fmt.Errorf("%s has version %d of the backup format, but this release reads only version %d; "+
		"use a newer release of muster", name, version, formatVersion)
}

var magic = [8]byte{'M', 'U', 'S', 'T', 'E', 'R', 'B', 'K'}

// These are the kinds of files.
const (
	kindFull    = 'F'
	kindChanges = 'C'
)

// header is the start of a file. Its fields are encoded in this order, big-endian.
type header struct {
	Magic      [8]byte
	Version    uint16
	Kind       byte
	From, To   journal.Position
	Revision   int64
	Time       int64 // Unix time in nanoseconds
	Since, Now int64 // see ChangesOptions; 0 in a full backup
	// AgeBytes is the length of age's header and nonce, with which the body begins. 0: not encrypted.
	AgeBytes uint32
	// CRC covers the other fields and those bytes of the body. It lets a reader tell a wrong key from
	// damage without reading the whole file.
	CRC uint32
}

const (
	headerLen   = 8 + 2 + 1 + 2*16 + 4*8 + 4 + 4
	maxAgeBytes = 1 << 20
	summaryLen  = 8 + 8 + 4
	trailerLen  = summaryLen + sha256.Size
)

// headerOf returns a header in which only the fields from f's name are set.
func headerOf(f File) header {
	h := header{Magic: magic, Version: formatVersion, Kind: kindChanges}
	h.From, h.To, h.Revision, h.Time = f.From, f.To, f.Revision, f.Time.UnixNano()
	if f.Full {
		h.Kind = kindFull
	}
	return h
}

// describes reports whether h is the header of a file with f's name.
func (h header) describes(f File) bool {
	h.Since, h.Now, h.AgeBytes, h.CRC = 0, 0, 0, 0
	return h == headerOf(f)
}

func (h header) encode() []byte {
	b, _ := binary.Append(nil, binary.BigEndian, h) // can't fail: all fields have a fixed size
	return b
}

// checksum returns the value that h.CRC must have.
func (h header) checksum(ageHeader []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(h.encode()[:headerLen-4]), crc32.IEEETable, ageHeader)
}

// entryTime returns the time of an entry with this stamp, in Unix nanoseconds.
func (h header) entryTime(stamp int64) int64 { return min(max(stamp, h.Since+1), h.Now) }

// pointAfter returns the state after an entry of the file.
func (h header) pointAfter(en *journal.Entry) Point {
	return Point{Position: en.Position, Revision: en.Revision, Time: time.Unix(0, h.entryTime(en.Stamp)).UTC()}
}

// unixNano is like t.UnixNano, but returns 0 for the zero time.
func unixNano(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

// Summary describes the content of a full backup. It is not encrypted.
type Summary struct {
	Revision   int64  `json:"revision"`
	Compacted  int64  `json:"compacted"`
	Hash       uint32 `json:"hash"`        // see kv.Store.HashKV
	PlainBytes int64  `json:"plain_bytes"` // of all keys and values
	Encrypted  bool   `json:"encrypted"`
}

// encode returns the start of the trailer, which has the fields of s that the header lacks.
func (s Summary) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(s.Compacted))
	b = binary.BigEndian.AppendUint64(b, uint64(s.PlainBytes))
	return binary.BigEndian.AppendUint32(b, s.Hash)
}

func decodeSummary(h header, trailer []byte) Summary {
	if h.Kind != kindFull {
		return Summary{Encrypted: h.AgeBytes > 0}
	}
	return Summary{
		Revision:   h.Revision,
		Compacted:  int64(binary.BigEndian.Uint64(trailer)),
		PlainBytes: int64(binary.BigEndian.Uint64(trailer[8:])),
		Hash:       binary.BigEndian.Uint32(trailer[16:]),
		Encrypted:  h.AgeBytes > 0,
	}
}

// freeList keeps a few large objects for reuse. A sync.Pool would lose them, because a busy member
// runs several garbage collections between two files.
type freeList[T any] chan *T

// get returns an object, or nil.
func (l freeList[T]) get() *T {
	select {
	case v := <-l:
		return v
	default:
		return nil
	}
}

func (l freeList[T]) put(v *T) {
	select {
	case l <- v:
	default:
	}
}
