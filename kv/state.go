package kv

import (
	"encoding/binary"
	"fmt"

	"github.com/musterhq/muster/internal/etcd/migrationstate"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// state describes what the store has applied. It is written with every batch of an
// Apply call, under one key. It is immutable once published.
//
//	+--------------+--------------+--------------+----------------+
//	| format (1) 2 | applied (8)  | current (8)  | compacted (8)  |  big-endian
//	+--------------+--------------+--------------+----------------+
type state struct {
	applied   uint64 // index of the last applied Raft entry
	current   int64  // revision of the last write; 1 if there was none
	compacted int64  // revisions below this one can't be read; -1 if there was no compaction

	unfinished bool // the database contains partial batches of an unfinished Apply call, with revisions above current

	// These fields are not encoded, and are set only in published states.
	auth      *Auth
	migration *migrationstate.Record
}

const (
	stateFormat = 2
	// oldFormat has no leases, users or alarms, and older event log records. It can
	// be read; the next commit changes it to stateFormat.
	oldFormat = 1
	// unfinishedFormat is stateFormat in a database that contains partial batches
	// of an unfinished Apply call. Releases that can't remove them must not open
	// it.
	unfinishedFormat = 3
	stateLen         = 1 + 3*8
)

func emptyState() *state { return &state{current: 1, compacted: -1} }

var stateKey = mvcc.MetaKey("state")

func (s *state) append(dst []byte) []byte {
	format := byte(stateFormat)
	if s.unfinished {
		format = unfinishedFormat
	}
	dst = append(dst, format)
	dst = binary.BigEndian.AppendUint64(dst, s.applied)
	dst = binary.BigEndian.AppendUint64(dst, uint64(s.current))
	return binary.BigEndian.AppendUint64(dst, uint64(s.compacted))
}

func decodeState(b []byte) (*state, error) {
	if len(b) > 0 && b[0] != stateFormat && b[0] != oldFormat && b[0] != unfinishedFormat {
		return nil, fmt.Errorf("the store has format %d, but this version reads formats up to %d: run the version that wrote it", b[0], unfinishedFormat)
	}
	if len(b) != stateLen {
		return nil, fmt.Errorf("damaged store: the state has %d bytes, want %d", len(b), stateLen)
	}
	return &state{
		applied:   binary.BigEndian.Uint64(b[1:]),
		current:   int64(binary.BigEndian.Uint64(b[9:])),
		compacted: int64(binary.BigEndian.Uint64(b[17:])),

		unfinished: b[0] == unfinishedFormat,
	}, nil
}
