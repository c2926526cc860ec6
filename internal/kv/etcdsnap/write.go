package etcdsnap

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"
)

// storageVersion is the version in the files that this package writes. etcd 3.7 has
// the same buckets as 3.6, but etcd 3.6 refuses a file that names a later version.
const storageVersion = "3.6.0"

// Stored returns the message that etcd stores for the change.
func (c Change) Stored() *mvccpb.KeyValue {
	if c.Deleted() {
		return &mvccpb.KeyValue{Key: c.Key}
	}
	return c.KeyValue
}

// Record is an encoded [Change].
type Record struct {
	Position
	Deleted bool
	Len     int    // of Data
	Data    []byte // the encoding of [Change.Stored]
}

// Records calls visit for each record of a snapshot in [Position] order, and returns the first error. The callback must
// not retain the record.
type Records func(visit func(Record) error) error

// Writer writes a snapshot's database sequentially, so it needs no temporary file. The caller appends the SHA-256.
type Writer struct {
	state       State
	root, pages uint64
}

// NewWriter returns a writer for a database. It reads the records once, without their Data, because the first page of
// the database must state the number of pages and the root page.
func NewWriter(st State, records Records) (w *Writer, err error) {
	w, pages := &Writer{state: st}, &pageWriter{next: freelistPage + 1}
	w.root, err = st.writeBuckets(pages, records)
	w.pages = pages.next
	return w, err
}

// Size returns the size of the database in bytes.
func (w *Writer) Size() int64 { return int64(w.pages) * pageLen }

// Write writes the database to out. The records must be the same as for [NewWriter].
func (w *Writer) Write(out io.Writer, records Records) error {
	buffered := bufio.NewWriterSize(out, int(min(w.Size(), 1<<20)))
	pages := &pageWriter{out: buffered}
	pages.writeHead(w.root, w.pages)
	root, err := w.state.writeBuckets(pages, records)
	if err == nil && (root != w.root || pages.next != w.pages) {
		err = errors.New("the data has changed while the snapshot was written")
	}
	if err = cmp.Or(err, pages.err); err != nil {
		return err
	}
	return buffered.Flush()
}

// writeBuckets writes all buckets, and returns the page that lists them.
func (st State) writeBuckets(w *pageWriter, records Records) (root uint64, err error) {
	entries, err := st.buckets()
	if err != nil {
		return 0, err
	}
	buckets := newTree(w)
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		t := newTree(w)
		for _, key := range slices.Sorted(maps.Keys(entries[name])) {
			value := entries[name][key]
			t.put(element{key: []byte(key), value: value, valueLen: len(value)})
		}
		if name == keyBucket {
			if err := st.putRecords(t, records); err != nil {
				return 0, err
			}
		}
		buckets.put(t.finishBucket(name))
	}
	return buckets.finish(), nil
}

// putRecords fills the bucket "key".
func (st State) putRecords(t *tree, records Records) error {
	var key []byte
	last := int64(1)
	put := func(r Record) error {
		if last, key = r.Revision, r.append(key[:0]); r.Deleted {
			key = append(key, deleteMark)
		}
		t.put(element{key: key, value: r.Data, valueLen: r.Len})
		return t.w.err
	}
	if err := records(put); err != nil || st.Revision <= last {
		return err
	}
	// etcd derives its revision from the last change, but a restore may have raised the revision without one. Add a
	// delete of the empty key, which no client can see, at the current revision.
	return put(Record{Position: Position{Revision: st.Revision}, Deleted: true})
}

// buckets encodes st as the entries of a snapshot, by bucket and key. The bucket "key" is empty.
func (st State) buckets() (entries map[string]map[string][]byte, err error) {
	entries = map[string]map[string][]byte{
		keyBucket: {}, metaBucket: {}, leaseBucket: {}, alarmBucket: {}, authBucket: {}, userBucket: {}, roleBucket: {},
		remainingBucket: {}, "cluster": {}, "members": {}, "members_removed": {},
	}
	if len(st.Quotas) > 0 {
		entries[quotaBucket] = map[string][]byte{}
	}
	note, err := json.Marshal(st.Note)
	if string(note) != "{}" {
		entries[noteBucket] = map[string][]byte{noteKey: note}
	}
	put := func(bucket string, key, value []byte) { entries[bucket][string(key)] = value }
	encode := func(m proto.Message) []byte {
		b, merr := proto.Marshal(m)
		err = cmp.Or(err, merr)
		return b
	}
	put(metaBucket, []byte(storageVersionKey), []byte(storageVersion))
	if st.Compacted >= 0 {
		compacted := Position{Revision: st.Compacted}.append(nil)
		put(metaBucket, []byte(scheduledCompactionKey), compacted)
		put(metaBucket, []byte(finishedCompactionKey), compacted)
	}
	for _, l := range st.Leases {
		id := binary.BigEndian.AppendUint64(nil, uint64(l.ID))
		put(leaseBucket, id, encode(&leasepb.Lease{ID: l.ID, TTL: l.TTL}))
		if l.Remaining > 0 {
			put(remainingBucket, id, binary.BigEndian.AppendUint64(nil, uint64(l.Remaining)))
		}
	}
	for _, a := range st.Alarms {
		if a.MemberID != MigrationAlarm {
			put(alarmBucket, encode(a), nil)
		}
	}
	for _, q := range st.Quotas {
		put(quotaBucket, []byte(q.Prefix), q.encodeLimits())
	}
	if st.Auth.Enabled {
		put(authBucket, []byte(authEnabledKey), []byte{1})
	}
	put(authBucket, []byte(authRevisionKey), binary.BigEndian.AppendUint64(nil, st.Auth.Revision))
	for _, u := range st.Auth.Users {
		put(userBucket, u.Name, encode(u))
	}
	for _, r := range st.Auth.Roles {
		put(roleBucket, r.Name, encode(r))
	}
	return entries, err
}
