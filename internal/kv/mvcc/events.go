package mvcc

import (
	"encoding/binary"
	"fmt"
)

// The event log lists the changes of all keys in the order of revisions. It
// contains no values: these are stored under (key, revision).
//
// One record contains the changes of many commands, so that the log needs one
// Pebble entry for each applied batch instead of one for each put. The record's key
// is the revision of its first change. Its value is a byte 1, followed by this
// sequence for each change:
//
//	+----------------------------+------------------+----------+
//	| main - last main, uvarint  | len<<2 | kind    | user key |
//	+----------------------------+------------------+----------+
//
// "last main" is the main revision of the previous change, and for the first change
// that of the key. Sub-revisions are not stored: they count up from the
// sub-revision of the key, and from 0 at each new main revision.
//
// Records of older stores have no byte 1, and len<<1 | deleted instead of len<<2 |
// kind. They start with a 0, because the first change has the same main revision as
// the key.

const eventFormat = 1

// EventKind says how a change affected its key.
type EventKind byte

// These EventKind values are stored on disk. The value Created marks a put of a key that
// did not exist; older stores may have recorded such a put as Updated.
const (
	Updated EventKind = 0
	Deleted EventKind = 1
	Created EventKind = 2
)

// KindOf returns the kind of a change. created is ignored for a delete.
func KindOf(deleted, created bool) EventKind {
	switch {
	case deleted:
		return Deleted
	case created:
		return Created
	}
	return Updated
}

// eventRecordLen is the size, in bytes, at which an event log record is closed and a new
// record begins.
const eventRecordLen = 32 << 10

// Event is one change of a key.
type Event struct {
	Revision
	Deleted bool
	Created bool   // the key did not exist before; false: unknown
	Key     []byte // aliases the record
}

// AppendEventKey appends the key of the event log record whose first change is r.
func AppendEventKey(dst []byte, r Revision) []byte {
	dst = append(dst, eventSpace)
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.Main))
	return binary.BigEndian.AppendUint32(dst, r.Sub)
}

// SplitEventKey reverses [AppendEventKey]. ok is false if key belongs to another keyspace.
func SplitEventKey(key []byte) (r Revision, ok bool) {
	if len(key) != 1+8+4 || key[0] != eventSpace {
		return Revision{}, false
	}
	return Revision{Main: int64(binary.BigEndian.Uint64(key[1:])), Sub: binary.BigEndian.Uint32(key[9:])}, true
}

// EventBounds returns the Pebble key bounds of the event log records that start at or
// after the given revision.
func EventBounds(from Revision) (lower, upper []byte) {
	return AppendEventKey(nil, from), []byte{eventSpace + 1}
}

// AppendEvent appends a change of the given user key to the event log record in dst, which may be empty. The change's
// main revision is stored as the delta main-last, so last must be the previous change's revision, or equal to main for
// the first change.
func AppendEvent(dst []byte, last, main int64, kind EventKind, user []byte) []byte {
	if len(dst) == 0 {
		dst = append(dst, eventFormat)
	}
	dst = binary.AppendUvarint(dst, uint64(main-last))
	dst = binary.AppendUvarint(dst, uint64(len(user))<<2|uint64(kind))
	return append(dst, user...)
}

// AppendEvents decodes an event log record, given its Pebble key and value, and appends
// the events to dst. The events' keys alias record.
func AppendEvents(dst []Event, key, record []byte) ([]Event, error) {
	dst, ok := appendEvents(dst, key, record)
	if !ok {
		return dst, fmt.Errorf("damaged store: can't decode event log record %x", key)
	}
	return dst, nil
}

func appendEvents(dst []Event, key, record []byte) (events []Event, ok bool) {
	at, ok := SplitEventKey(key)
	if !ok {
		return dst, false
	}
	kindBits := 1 // of older records
	if len(record) > 0 && record[0] == eventFormat {
		record, kindBits = record[1:], 2
	}
	for len(record) > 0 {
		delta, n := binary.Uvarint(record)
		if n <= 0 {
			return dst, false
		}
		length, m := binary.Uvarint(record[n:])
		kind := EventKind(length & (1<<kindBits - 1))
		length >>= kindBits
		if m <= 0 || length > uint64(len(record)-n-m) || kind > Created {
			return dst, false
		}
		if delta > 0 {
			at = Revision{Main: at.Main + int64(delta)}
		}
		record = record[n+m:]
		dst = append(dst, Event{Revision: at, Deleted: kind == Deleted, Created: kind == Created, Key: record[:length:length]})
		record = record[length:]
		at.Sub++
	}
	return dst, true
}
