package etcdsnap

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"os"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	// storageVersion is the version in the files that this package writes. etcd 3.7 has
	// the same buckets as 3.6, but etcd 3.6 refuses a file that names a later version.
	storageVersion = "3.6.0"

	runBytes         = 32 << 20
	transactionBytes = 8 << 20
	changeOverhead   = 64 // approximate bytes of a change besides its key and value
)

// SpaceToWrite returns the disk space that a [Writer] may need, given the number of
// changes and the total size of their keys and values. The data is stored both in a
// temporary file and in the database, whose pages may be half empty.
func SpaceToWrite(changes, bytes int64) int64 { return 3*(bytes+changes*changeOverhead) + 1<<20 }

// Writer writes the database of a snapshot. The caller appends the SHA-256.
type Writer struct {
	fs      fsys.FS
	path    string
	sorter  sorter
	last    int64 // highest revision that was added
	written int64 // number of changes in the database
}

// sortSuffix is added to the path of the database to name the temporary file.
const sortSuffix = ".sort"

// Create returns a Writer for a new database at path. It keeps a temporary file next
// to the database until it is closed.
func Create(fs fsys.FS, path string) (*Writer, error) {
	f, err := fsys.Private(fs).Create(path + sortSuffix)
	if err != nil {
		return nil, err
	}
	return &Writer{fs: fs, path: path, sorter: sorter{file: f, runBytes: runBytes}, last: 1}, nil
}

// Close deletes the temporary file.
func (w *Writer) Close() error {
	return errors.Join(w.sorter.file.Close(), w.fs.Remove(w.path+sortSuffix))
}

// Add adds a copy of a change. Changes may be added in any order.
func (w *Writer) Add(c Change) error {
	w.last = max(w.last, c.ModRevision)
	stored, mark := c.KeyValue, byte(0)
	if c.Deleted() {
		stored, mark = &mvccpb.KeyValue{Key: c.Key}, deleteMark
	}
	record := append(c.Position().append(make([]byte, 0, positionLen+1+proto.Size(stored))), mark)
	record, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(record, stored)
	if err != nil {
		return err
	}
	return w.sorter.add(record)
}

// Finish writes the database. From time to time it calls progress with the number of
// changes that it has written.
//
// The database is synced after every few MiB. Otherwise gigabytes of unwritten pages
// could delay the syncs of a Raft log on the same disk.
func (w *Writer) Finish(ctx context.Context, st State, progress func(changes int64)) error {
	if st.Revision > w.last {
		// etcd takes its revision from the last change. A bumped revision has no
		// change, so delete the empty key, which no client can see.
		if err := w.Add(Change{KeyValue: &mvccpb.KeyValue{ModRevision: st.Revision}}); err != nil {
			return err
		}
	}
	records, err := w.sorter.merge()
	if err != nil {
		return err
	}
	return writeReal(w.fs, w.path, func(path string) error { return w.writeDatabase(ctx, path, st, records, progress) })
}

// writeDatabase creates the database at path, which is on the file system of the operating system.
func (w *Writer) writeDatabase(ctx context.Context, path string, st State, records *merger, progress func(int64)) error {
	isCopy := path != w.path
	db, err := bolt.Open(path, 0o600, &bolt.Options{PageSize: 4096, NoSync: isCopy, NoGrowSync: isCopy})
	if err != nil {
		return err
	}
	err = db.Update(st.write)
	for err == nil && len(records.runs) > 0 {
		err = cmp.Or(db.Update(func(tx *bolt.Tx) error { return w.writeChanges(tx, records) }), ctx.Err())
		progress(w.written)
	}
	var size int64
	if err == nil {
		err = db.View(func(tx *bolt.Tx) error { size = tx.Size(); return nil })
	}
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	return os.Truncate(path, size) // bbolt allocates ahead
}

// writeChanges writes as many records as fit into one transaction.
func (w *Writer) writeChanges(tx *bolt.Tx, records *merger) error {
	b := tx.Bucket([]byte(keyBucket))
	b.FillPercent = 1 // keys are only appended
	for size := 0; size < transactionBytes && len(records.runs) > 0; w.written++ {
		record, err := records.next()
		if err != nil {
			return err
		}
		key, value := record[:positionLen+1], record[positionLen+1:]
		if key[positionLen] != deleteMark {
			key = key[:positionLen]
		}
		if err := b.Put(key, value); err != nil {
			return err
		}
		size += len(record) + changeOverhead
	}
	return nil
}

// write creates all buckets of a snapshot and stores st in them. The bucket "key" stays
// empty.
func (st State) write(tx *bolt.Tx) error {
	for _, name := range st.buckets() {
		if _, err := tx.CreateBucket([]byte(name)); err != nil {
			return err
		}
	}
	return st.each(func(bucket string, key, value []byte) error { return tx.Bucket([]byte(bucket)).Put(key, value) })
}

// buckets returns the names of the buckets in a snapshot of st.
func (st State) buckets() []string {
	names := []string{
		keyBucket, metaBucket, leaseBucket, alarmBucket, authBucket, userBucket, roleBucket, remainingBucket,
		"cluster", "members", "members_removed",
	}
	if len(st.Quotas) > 0 {
		names = append(names, quotaBucket)
	}
	return names
}

// each encodes st as entries of a snapshot's buckets, calls store with each entry, and returns the first error.
func (st State) each(store func(bucket string, key, value []byte) error) (err error) {
	put := func(bucket string, key, value []byte) { err = cmp.Or(err, store(bucket, key, value)) }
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
	return err
}
