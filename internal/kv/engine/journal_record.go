package engine

import (
	"encoding/binary"
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
)

// This file and the other journal*.go files store the backup journal, the list of changes that are not backed up yet,
// in Pebble; see package journal.
//
// The entries of one Apply call form one record, whose key has the Seq of the last entry. Members divide the log into
// Apply calls differently, so their records differ, but their entries don't. A record is a format byte, the journal's
// position ([JournalMark]) before its first entry, and the entries:
//
//	+-----------+-----------+-----------------------+-------+------------------------------+
//	| flags (1) | stamp (8) | increase of revision  | bytes | the parts that flags selects |
//	+-----------+-----------+-----------------------+-------+------------------------------+
//
// Numbers without a size are uvarints. Lists and strings begin with their length.

// format is the version of the backup journal's encoding. It is the first byte of each record and of the stored state.
const format = 1

// These flags say which optional parts a backup journal entry has. The parts are stored in this order.
const (
	hasCompacted = 1 << iota
	hasLeases    // the granted leases, then the revoked ones
	hasAuth
	hasQuotas
	allFlags = 1<<iota - 1
)

// JournalMark is a position in the backup journal, with running totals. The size of a part of the journal is the difference
// of two marks, so old entries can be removed without reading them to learn their size.
type JournalMark struct {
	journal.Position
	Revision int64 // of the store

	bytes, ownBytes int64 // see journal.State
}

// advance updates m's position and byte counts to include the backup journal entry e, whose encoding has size bytes.
func (m *JournalMark) advance(e *journal.Entry, size int) {
	m.Position, m.Revision = m.Next(e.Stamp, e.Revision), e.Revision
	m.bytes += e.Bytes + int64(size)
	m.ownBytes += int64(size)
}

func appendMark(b []byte, m JournalMark) []byte {
	b = binary.LittleEndian.AppendUint64(binary.AppendUvarint(b, m.Seq), m.Sum)
	return appendInts(b, m.Revision, m.bytes, m.ownBytes)
}

func appendInts(b []byte, ints ...int64) []byte {
	for _, i := range ints {
		b = binary.AppendUvarint(b, uint64(i))
	}
	return b
}

// appendEntry appends an encoded backup journal entry to b, omitting the sequence number. The revision is stored as the
// delta e.Revision-before, where before is the store's previous revision.
func appendEntry(b []byte, e *journal.Entry, before int64) (_ []byte, err error) {
	flags := len(b)
	b = binary.LittleEndian.AppendUint64(append(b, 0), uint64(e.Stamp))
	b = appendInts(b, e.Revision-before, e.Bytes)
	if e.Compacted != 0 {
		b[flags] |= hasCompacted
		b = appendInts(b, e.Compacted)
	}
	if len(e.Leases)+len(e.Revoked) > 0 {
		b[flags] |= hasLeases
		b = appendInts(b, int64(len(e.Leases)))
		for _, l := range e.Leases {
			b = appendInts(b, l.ID, l.TTL, l.Remaining)
		}
		b = appendInts(appendInts(b, int64(len(e.Revoked))), e.Revoked...)
	}
	if e.Auth != nil {
		b[flags] |= hasAuth
		if b, err = appendAuth(b, e.Auth); err != nil {
			return nil, err
		}
	}
	if len(e.Quotas) > 0 {
		b[flags] |= hasQuotas
		b = appendInts(b, int64(len(e.Quotas)))
		for _, q := range e.Quotas {
			b = appendInts(protowire.AppendString(b, q.Prefix), q.MaxKeys, q.MaxBytes)
		}
	}
	return b, nil
}

func appendAuth(b []byte, a *journal.AuthChange) (_ []byte, err error) {
	b = binary.AppendUvarint(binary.AppendUvarint(b, protowire.EncodeBool(a.Enabled)), a.Revision)
	for _, names := range [][]string{a.DeletedUsers, a.DeletedRoles} {
		b = appendInts(b, int64(len(names)))
		for _, name := range names {
			b = protowire.AppendString(b, name)
		}
	}
	if b, err = appendMessages(b, a.Users); err != nil {
		return nil, err
	}
	return appendMessages(b, a.Roles)
}

func appendMessages[M proto.Message](b []byte, list []M) ([]byte, error) {
	b = appendInts(b, int64(len(list)))
	for _, m := range list {
		encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("encode %T for the journal: %w", m, err)
		}
		b = protowire.AppendBytes(b, encoded)
	}
	return b, nil
}

// decoder reads the fields of a record of the backup journal or of Pebble's manifest. After an error it returns zero
// values.
type decoder struct {
	rest   []byte
	failed bool
}

// newDecoder returns a decoder for a record of the backup journal. It has read the format byte.
func newDecoder(b []byte) decoder {
	d := decoder{rest: b}
	if d.uint() != format {
		d.fail()
	}
	return d
}

func (d *decoder) fail() { d.rest, d.failed = nil, true }

// skip moves past n bytes. If n is negative, which is how package protowire reports an error, the decoder fails.
func (d *decoder) skip(n int) {
	if n < 0 {
		d.fail()
		return
	}
	d.rest = d.rest[n:]
}

func (d *decoder) uint() uint64 {
	v, n := protowire.ConsumeVarint(d.rest)
	d.skip(n)
	return v
}

func (d *decoder) int() int64 { return int64(d.uint()) }

func (d *decoder) fixed() uint64 {
	v, n := protowire.ConsumeFixed64(d.rest)
	d.skip(n)
	return v
}

func (d *decoder) bytes() []byte {
	v, n := protowire.ConsumeBytes(d.rest)
	d.skip(n)
	return v
}

func (d *decoder) string() string { return string(d.bytes()) }

func (d *decoder) message(m proto.Message) {
	if proto.Unmarshal(d.bytes(), m) != nil {
		d.fail()
	}
}

// decodeList reads a length and that many elements. It doesn't preallocate, because the length may be corrupt.
func decodeList[T any](d *decoder, element func() T) (list []T) {
	for n := d.uint(); n > 0 && !d.failed; n-- {
		list = append(list, element())
	}
	return list
}

func (d *decoder) mark() JournalMark {
	p := journal.Position{Seq: d.uint(), Sum: d.fixed()}
	return JournalMark{Position: p, Revision: d.int(), bytes: d.int(), ownBytes: d.int()}
}

// entry decodes the next entry of the backup journal into e. m holds the running totals up to the previous entry, and
// is updated to include e.
func (d *decoder) entry(e *journal.Entry, m *JournalMark) {
	size := len(d.rest)
	flags := d.uint()
	*e = journal.Entry{Stamp: int64(d.fixed()), Revision: m.Revision + d.int(), Bytes: d.int()}
	if flags&^allFlags != 0 {
		d.fail()
	}
	if flags&hasCompacted != 0 {
		e.Compacted = d.int()
	}
	if flags&hasLeases != 0 {
		e.Leases = decodeList(d, func() etcdsnap.Lease { return etcdsnap.Lease{ID: d.int(), TTL: d.int(), Remaining: d.int()} })
		e.Revoked = decodeList(d, d.int)
	}
	if flags&hasAuth != 0 {
		e.Auth = d.auth()
	}
	if flags&hasQuotas != 0 {
		e.Quotas = decodeList(d, d.quota)
	}
	m.advance(e, size-len(d.rest))
	e.Position = m.Position
}

func (d *decoder) quota() etcdsnap.Quota {
	return etcdsnap.Quota{Prefix: d.string(), MaxKeys: d.int(), MaxBytes: d.int()}
}

func (d *decoder) auth() *journal.AuthChange {
	a := &journal.AuthChange{}
	a.Enabled, a.Revision = d.uint() != 0, d.uint()
	a.DeletedUsers = decodeList(d, d.string)
	a.DeletedRoles = decodeList(d, d.string)
	a.Users = decodeList(d, func() *authpb.User {
		u := &authpb.User{}
		d.message(u)
		return u
	})
	a.Roles = decodeList(d, func() *authpb.Role {
		r := &authpb.Role{}
		d.message(r)
		return r
	})
	return a
}
