package archive

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
)

// These tags begin the records in the body of a backup file.
const (
	tagEnd    = 0
	tagState  = 1
	tagChange = 2
	tagEntry  = 3
	tagQuotas = 4 // belongs to the state or the entry that follows
)

// maxField limits the length of a key, a value, a user or a role. A request has at most 32 MiB, but data
// that was imported from etcd can be larger.
const maxField = 128 << 20

// encoder writes the records of a backup file. After an error it writes nothing more, and the methods for records
// return that error.
type encoder struct {
	w   *bufio.Writer
	err error
}

func (e *encoder) write(b []byte) {
	if e.err == nil {
		_, e.err = e.w.Write(b)
	}
}

func (e *encoder) ints(values ...int64) {
	b := e.w.AvailableBuffer()
	for _, v := range values {
		b = binary.AppendVarint(b, v)
	}
	e.write(b)
}

func (e *encoder) flag(set bool) {
	if set {
		e.ints(1)
	} else {
		e.ints(0)
	}
}

func (e *encoder) bytes(b []byte) {
	if len(b) > maxField {
		e.err = cmp.Or(e.err, fmt.Errorf("a key or value has %d bytes; the limit in a backup is %d", len(b), maxField))
	}
	e.ints(int64(len(b)))
	e.write(b)
}

func (e *encoder) message(m proto.Message) {
	b, err := proto.Marshal(m)
	e.err = cmp.Or(e.err, err)
	e.bytes(b)
}

func encodeList[T any](e *encoder, list []T, encode func(T)) {
	e.ints(int64(len(list)))
	for _, v := range list {
		encode(v)
	}
}

func (e *encoder) lease(l etcdsnap.Lease) { e.ints(l.ID, l.TTL, l.Remaining) }

func (e *encoder) name(name string) { e.bytes([]byte(name)) }

func (e *encoder) auth(a etcdsnap.Auth) {
	e.flag(a.Enabled)
	e.ints(int64(a.Revision))
	encodeList(e, a.Users, func(u *authpb.User) { e.message(u) })
	encodeList(e, a.Roles, func(r *authpb.Role) { e.message(r) })
}

// quotas writes the list of quotas to the backup file, unless the list is empty.
func (e *encoder) quotas(list []etcdsnap.Quota) {
	if len(list) == 0 {
		return
	}
	e.ints(tagQuotas)
	encodeList(e, list, func(q etcdsnap.Quota) {
		e.name(q.Prefix)
		e.ints(q.MaxKeys, q.MaxBytes)
	})
}

func (e *encoder) state(st etcdsnap.State) error {
	e.quotas(st.Quotas)
	e.ints(tagState, st.Revision, st.Compacted)
	encodeList(e, st.Leases, e.lease)
	e.auth(st.Auth)
	return e.err
}

func (e *encoder) change(c etcdsnap.Change) error {
	e.ints(tagChange, c.ModRevision, int64(c.Sub), c.CreateRevision, c.Version, c.Lease)
	e.bytes(c.Key)
	e.bytes(c.Value)
	return e.err
}

func (e *encoder) entry(en *journal.Entry) error {
	e.quotas(en.Quotas)
	e.ints(tagEntry, en.Stamp, en.Revision, en.Compacted)
	encodeList(e, en.Leases, e.lease)
	encodeList(e, en.Revoked, func(id int64) { e.ints(id) })
	e.flag(en.Auth != nil)
	if en.Auth != nil {
		e.auth(en.Auth.Auth)
		encodeList(e, en.Auth.DeletedUsers, e.name)
		encodeList(e, en.Auth.DeletedRoles, e.name)
	}
	return e.err
}

// decoder reads the records of a backup file. After an error it returns zero values, and the caller must check err.
type decoder struct {
	r   *bufio.Reader
	err error
	kv  mvccpb.KeyValue // reused for each change
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, args...)
	}
}

func (d *decoder) int() (v int64) {
	if d.err == nil {
		v, d.err = binary.ReadVarint(d.r)
	}
	if d.err != nil {
		return 0
	}
	return v
}

// upTo reads an integer from 0 to limit.
func (d *decoder) upTo(limit int64) int64 {
	v := d.int()
	if v < 0 || v > limit {
		d.fail("a record has the number %d where at most %d is allowed", v, limit)
		return 0
	}
	return v
}

// bytes reads a byte string into buf. The buffer grows as data arrives, so a wrong length costs little.
func (d *decoder) bytes(buf []byte) []byte {
	buf = buf[:0]
	for size := int(d.upTo(maxField)); len(buf) < size && d.err == nil; {
		have := len(buf)
		more := min(size-have, max(have, 64<<10))
		buf = slices.Grow(buf, more)[:have+more]
		_, d.err = io.ReadFull(d.r, buf[have:])
	}
	return buf
}

func decodeMessage[M proto.Message](d *decoder, m M) M {
	if b := d.bytes(nil); d.err == nil {
		d.err = proto.Unmarshal(b, m)
	}
	return m
}

func decodeList[T any](d *decoder, decode func() T) (list []T) {
	for n := d.upTo(math.MaxInt32); n > 0 && d.err == nil; n-- {
		list = append(list, decode())
	}
	return list
}

func (d *decoder) lease() etcdsnap.Lease {
	return etcdsnap.Lease{ID: d.int(), TTL: d.int(), Remaining: d.int()}
}

func (d *decoder) name() string { return string(d.bytes(nil)) }

func (d *decoder) auth() etcdsnap.Auth {
	return etcdsnap.Auth{
		Enabled:  d.upTo(1) == 1,
		Revision: uint64(d.int()),
		Users:    decodeList(d, func() *authpb.User { return decodeMessage(d, new(authpb.User)) }),
		Roles:    decodeList(d, func() *authpb.Role { return decodeMessage(d, new(authpb.Role)) }),
	}
}

// tagAndQuotas reads an optional quota record, followed by the tag of the next record.
func (d *decoder) tagAndQuotas() (tag int64, quotas []etcdsnap.Quota) {
	if tag = d.int(); tag != tagQuotas {
		return tag, nil
	}
	quotas = decodeList(d, func() etcdsnap.Quota { return etcdsnap.Quota{Prefix: d.name(), MaxKeys: d.int(), MaxBytes: d.int()} })
	if tag = d.int(); tag != tagState && tag != tagEntry {
		d.fail("a record of type %d follows the quotas", tag)
	}
	return tag, quotas
}

func (d *decoder) state() etcdsnap.State {
	return etcdsnap.State{Revision: d.int(), Compacted: d.int(), Leases: decodeList(d, d.lease), Auth: d.auth()}
}

// change decodes the next key change. The result is valid until the next call.
func (d *decoder) change() etcdsnap.Change {
	c := etcdsnap.Change{KeyValue: &d.kv}
	c.ModRevision, c.Sub = d.int(), uint32(d.upTo(math.MaxUint32))
	c.CreateRevision, c.Version, c.Lease = d.int(), d.int(), d.int()
	c.Key, c.Value = d.bytes(c.Key), d.bytes(c.Value)
	if !c.Valid() {
		d.fail("a change at revision %d is not valid", c.ModRevision)
	}
	return c
}

// entry decodes the next journal entry, given the position of the previous one.
func (d *decoder) entry(previous journal.Position) *journal.Entry {
	en := &journal.Entry{Stamp: d.int(), Revision: d.int(), Compacted: d.int()}
	en.Position = previous.Next(en.Stamp, en.Revision)
	en.Leases, en.Revoked = decodeList(d, d.lease), decodeList(d, d.int)
	if d.upTo(1) == 1 {
		en.Auth = &journal.AuthChange{Auth: d.auth(), DeletedUsers: decodeList(d, d.name), DeletedRoles: decodeList(d, d.name)}
	}
	return en
}

// end checks that the backup file's body has no more data.
func (d *decoder) end() {
	if d.err != nil {
		return
	}
	if _, err := d.r.ReadByte(); err != io.EOF {
		d.err = cmp.Or(err, errors.New("data follows the last record"))
	}
}

// full decodes the full backup f. It calls state once, and then version for each key version. It returns the first
// callback error; decoding errors are left in d.err.
func (d *decoder) full(f File, state func(etcdsnap.State) error, version func(etcdsnap.Change) error) error {
	tag, quotas := d.tagAndQuotas()
	st := d.state()
	st.Quotas = quotas
	if tag != tagState || st.Revision != f.Revision {
		d.fail("the first record is not the state at revision %d", f.Revision)
	}
	if d.err != nil {
		return nil
	}
	err := state(st)
	for err == nil && d.err == nil {
		switch tag := d.int(); tag {
		case tagEnd:
			d.end()
			return nil
		case tagChange:
			if c := d.change(); d.err == nil {
				err = version(c)
			}
		default:
			d.fail("unexpected record of type %d", tag)
		}
	}
	return err
}

// changes decodes the incremental backup f, and passes its records to the callbacks. It checks that the entries run
// from f.From to f.To.
func (d *decoder) changes(f File, entry func(*journal.Entry) error, change func(etcdsnap.Change) error) (err error) {
	at, revision := f.From, f.Revision
	for err == nil && d.err == nil {
		switch tag, quotas := d.tagAndQuotas(); {
		case tag == tagEnd:
			if at != f.To || revision != f.Revision {
				d.fail("its entries don't lead to the position and the revision in its name")
			}
			d.end()
			return nil
		case tag == tagEntry && at.Seq < f.To.Seq:
			if en := d.entry(at); d.err == nil {
				at, revision, en.Quotas = en.Position, en.Revision, quotas
				err = entry(en)
			}
		case tag == tagChange && at != f.From:
			if c := d.change(); d.err == nil {
				err = change(c)
			}
		default:
			d.fail("unexpected record of type %d", tag)
		}
	}
	return err
}
