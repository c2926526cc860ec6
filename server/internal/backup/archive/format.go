package archive

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
)

// formatVersion is the version of the layout and of the files; see docs/internals/backup-format.md.
const formatVersion = 1

// quotaVersion is the format version of a backup file that contains prefix quotas. Other files have formatVersion.
const quotaVersion = 2

// ErrDamaged is wrapped by errors about the content of a backup file, as opposed to a failure to read it.
var ErrDamaged = errors.New("damaged backup")

func damaged(name, format string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", ErrDamaged, name, fmt.Sprintf(format, args...))
}

var errNewerFormat = errors.New("use a newer release of muster")

func newerFormat(name string, version int) error {
	return fmt.Errorf("%s has version %d of the backup format, which this release can't read; %w", name, version, errNewerFormat)
}

var magic = [8]byte{'M', 'U', 'S', 'T', 'E', 'R', 'B', 'K'}

// These are the kinds of backup files.
const (
	kindFull    = 'F'
	kindChanges = 'C'
	kindMerged  = 'M'
)

// header is the start of a backup file. Its fields are encoded in this order, big-endian.
type header struct {
	Magic      [8]byte
	Version    uint16
	Kind       byte
	From, To   journal.Position
	Revision   int64
	Time       int64 // Unix time in nanoseconds
	Since, Now int64 // see ChangesOptions; 0 in a full backup
	// AgeBytes is the length of the age encryption header and nonce at the start of the body, or 0 if unencrypted.
	AgeBytes uint32
	// CRC is the checksum of the other header fields and of the first AgeBytes bytes of the file's body. It lets a
	// reader tell a wrong decryption key from damage without reading the whole file.
	CRC uint32
}

const (
	headerLen   = 8 + 2 + 1 + 2*16 + 4*8 + 4 + 4
	maxAgeBytes = 1 << 20
	summaryLen  = 8 + 8 + 4
	trailerLen  = summaryLen + sha256.Size
)

// headerOf returns a backup file header in which only the fields from f's name are set.
func headerOf(f File) header {
	h := header{Magic: magic, Version: formatVersion, Kind: kindChanges}
	h.From, h.To, h.Revision, h.Time = f.From, f.To, f.Revision, f.Time.UnixNano()
	if f.Full {
		h.Kind = kindFull
	} else if f.Merged {
		h.Kind = kindMerged
	}
	return h
}

// describes reports whether h matches the metadata encoded in f's name.
func (h header) describes(f File) bool {
	h.Since, h.Now, h.AgeBytes, h.CRC = 0, 0, 0, 0
	if h.Version == quotaVersion {
		h.Version = formatVersion
	}
	return h == headerOf(f)
}

func (h header) encode() []byte {
	b, _ := binary.Append(nil, binary.BigEndian, h) // can't fail: all fields have a fixed size
	return b
}

// checksum computes the expected h.CRC, which covers the rest of h and the age encryption header.
func (h header) checksum(ageHeader []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(h.encode()[:headerLen-4]), crc32.IEEETable, ageHeader)
}

// entryTime clamps a journal entry's timestamp, in Unix nanoseconds, to the time range of the backup file.
func (h header) entryTime(stamp int64) int64 { return min(max(stamp, h.start()), h.Now) }

// start returns the earliest time that an entry in the backup file can have, in Unix nanoseconds. That is just after
// h.Since, the time of the previous file. If the clock has been set back since then, no bound is known, and start
// returns 1.
func (h header) start() int64 {
	if time.Duration(h.Since-h.Now) > ClockTolerance {
		return 1
	}
	return h.Since + 1
}

// pointAfter returns the restore point just after a journal entry of the file.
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

// encode encodes the fields of s that are not in a full backup's header. They form the start of the trailer.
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

// Clocks records what a member knew about its clock's accuracy when it wrote an incremental backup. Release 0.3.0
// writes the zero value.
type Clocks struct {
	Compared  bool // the writer has asked the other members, if there are any, for their clocks
	Confirmed bool // at least two clocks, and most of those that were read, agree with the times of the file
	// Other is the offset of a clock that disagreed with the writer's: positive if that clock was ahead, 0 if none
	// disagreed. It is either another member's clock or the writer's own before a jump, and may be the correct one.
	Other time.Duration
}

// Flags in the trailer of an incremental backup file.
const (
	flagCompared = 1 << iota
	flagConfirmed
)

// encode returns the encoding of c, which begins the trailer of an incremental backup file.
func (c Clocks) encode() []byte {
	b := make([]byte, summaryLen)
	binary.BigEndian.PutUint64(b, uint64(c.Other))
	if c.Compared {
		b[summaryLen-1] |= flagCompared
	}
	if c.Confirmed {
		b[summaryLen-1] |= flagConfirmed
	}
	return b
}

// clocks decodes the trailer of a file of changes that r has read to its end.
func (r *reader) clocks() Clocks {
	trailer, err := r.src.Peek(trailerLen)
	if err != nil {
		return Clocks{}
	}
	flags, other := trailer[summaryLen-1], time.Duration(binary.BigEndian.Uint64(trailer))
	return Clocks{Compared: flags&flagCompared != 0, Confirmed: flags&flagConfirmed != 0, Other: other}
}
