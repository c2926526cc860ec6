package typed

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
)

// These are the format versions of commands and snapshots. A command has format 2 if package exact has encoded it.
// It has format 1 if the program's own encoding has, or if it is JSON, which this package only reads. Snapshots are
// written in format 2; see save.go.
//
// A member of muster 0.6.0 may still write JSON during a rolling upgrade. It always reads both formats, whether or not
// the cluster requires the feature muster/typed-format-2.
//
// An entry in the log has these fields:
//
//	CRC-32C of the rest (4 bytes), format, kind, program, version, time (8 bytes), retryAfter,
//	kindSession: session (8 bytes), slot, number
//	kindKey:     key (16 bytes), digest (8 bytes), window, maxKeys
//	the encoded command, or a report
//
// Numbers with a stated size are big-endian, and the others are uvarints. Later formats must begin with the checksum
// and the format too. The checksum distinguishes a command in a later format, which must stop the member, from
// arbitrary bytes passed to Node.Propose, which must not.
const (
	format1 = 1
	format2 = 2
)

// These are the kinds of log entries that this package writes.
const (
	kindSession   = 1
	kindKey       = 2
	kindResetTime = 3 // only in format 2
	kindReport    = 4 // this kind and the following ones are explained in report.go
	kindQuery     = 5
	kindDismiss   = 6
)

// awaitsReportFlag marks a command whose result is withheld until its outcome is reported. The report is a later log
// entry that tells members on an older application version whether the command failed.
//
// The flag is the top bit of the entry's kind byte, and a zero byte follows when it is set. Read as a uvarint, these
// two bytes are the kind without the flag.
const awaitsReportFlag = 0x80

// envelope is a command with the data that the members need to apply it exactly once.
type envelope struct {
	kind         uint64
	exact        bool // the entry has format 2
	awaitsReport bool // the submitting member returns no result before the log has a report of it

	program int   // application version of the member that has submitted the command
	version int   // application version that the cluster required at that time
	time    int64 // that member's clock, in nanoseconds since 1970

	// retryAfter is a lower bound on the Info.Seq of any earlier attempt at this command. It is set when retrying a
	// command that may already have been applied.
	retryAfter uint64

	session uint64 // see session
	slot    int
	number  uint64

	key     keyHash
	digest  uint64        // hash of the command
	window  time.Duration // older keys expire; it is in the log, so that members with other Options don't diverge
	maxKeys int           // see setKeyWindow

	command []byte
}

// maxEnvelope is an upper bound of the bytes that an envelope adds to a command.
const maxEnvelope = 4 + 3 + 8 + 16 + 8 + 5*binary.MaxVarintLen64

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	errMalformed   = errors.New("the data was not written by package typed")
	errLaterFormat = errors.New("the data was written by a later release of muster; upgrade this member")
)

func (e *envelope) encode() []byte {
	var head [maxEnvelope]byte
	b := append(head[:4], format1, byte(e.kind))
	if e.exact {
		b[4] = format2
	}
	if e.awaitsReport {
		b = append(b[:5], b[5]|awaitsReportFlag, 0)
	}
	b = appendUvarints(b, uint64(e.program), uint64(e.version))
	b = binary.BigEndian.AppendUint64(b, uint64(e.time))
	b = appendUvarints(b, e.retryAfter)
	switch e.kind {
	case kindSession:
		b = binary.BigEndian.AppendUint64(b, e.session)
		b = appendUvarints(b, uint64(e.slot), e.number)
	case kindKey:
		b = binary.BigEndian.AppendUint64(append(b, e.key[:]...), e.digest)
		b = appendUvarints(b, uint64(e.window), uint64(e.maxKeys))
	}
	data := append(append(make([]byte, 0, len(b)+len(e.command)), b...), e.command...)
	binary.BigEndian.PutUint32(data, crc32.Checksum(data[4:], castagnoli))
	return data
}

// decode sets e from data. Afterwards e.command is a part of data.
func (e *envelope) decode(data []byte) error {
	if len(data) < 5 || binary.BigEndian.Uint32(data) != crc32.Checksum(data[4:], castagnoli) {
		return errMalformed
	}
	r := exact.NewInput(data[4:], nil)
	format := r.Uvarint()
	if format > format2 {
		return errLaterFormat
	}
	e.exact, e.awaitsReport = format == format2, len(r.Buffered()) > 0 && r.Buffered()[0]&awaitsReportFlag != 0
	e.kind, e.program, e.version = r.Uvarint(), r.UpTo(math.MaxInt), r.UpTo(math.MaxInt)
	e.time, e.retryAfter = int64(r.Fixed()), r.Uvarint()
	switch e.kind {
	case kindSession:
		e.session, e.slot, e.number = r.Fixed(), r.UpTo(maxSlots-1), r.Uvarint()
	case kindKey:
		copy(e.key[:], r.Take(len(e.key)))
		e.digest, e.window, e.maxKeys = r.Fixed(), time.Duration(r.Uvarint()), r.UpTo(math.MaxInt)
	case kindResetTime, kindReport, kindQuery, kindDismiss:
	default:
		return errMalformed
	}
	if r.Err() != nil || format == 0 || e.window < 0 {
		return errMalformed
	}
	e.command = r.Buffered()
	return nil
}

func appendUvarints(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// appendBytes appends data to b with a length prefix.
func appendBytes[T string | []byte](b []byte, data T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}
