package etcdsnap

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"reflect"
	"runtime/debug"
	"slices"
	"time"

	"github.com/coreos/go-semver/semver"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// File is a snapshot file. Each method opens and closes the database, because bbolt maps
// it into memory, and pages that were read stay resident while it is open.
type File struct {
	State
	Size    int64 // in bytes
	Entries int64 // approximate number of changes, for showing progress
	// ByMuster is set if muster has written the file, and neither etcd nor etcdutl has changed it.
	ByMuster bool

	fs   fsys.FS
	path string
}

// Open reads the [State] from a snapshot file, or from the database of a stopped etcd. It does not check the SHA-256;
// package snapshot does. path refers to the file system that ctx carries.
func Open(ctx context.Context, path string) (*File, error) {
	fs := fsys.FromContext(ctx)
	info, err := fs.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		err := errors.New("a snapshot must be a regular file; in etcd's data directory it is member/snap/db")
		return nil, filekind.Explain(err, fs, path)
	}
	raw, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	if start, err := io.ReadAll(io.LimitReader(raw, 512)); !Detect(start) {
		return nil, cmp.Or(err, filekind.Explain(ErrForeign, fs, path, filekind.Unknown, filekind.Snapshot))
	}
	f := &File{Size: info.Size(), fs: fs, path: path}
	return f, f.view(func(tx *bolt.Tx) error {
		if f.Entries, err = checkPages(ctx, tx, raw, f.Size); err != nil {
			return err
		}
		if tx.Bucket([]byte(keyBucket)) == nil || tx.Bucket([]byte(metaBucket)) == nil {
			return ErrForeign
		}
		f.ByMuster = get(tx, metaBucket, appliedIndexKey) == nil
		return cmp.Or(checkVersion(tx), f.readRevisions(tx), f.readLeasesAndAlarms(tx), f.Auth.read(tx),
			f.readQuotas(tx), f.readNote(tx))
	})
}

// OpenRaw opens the file for reading values at the offsets that [File.Scan] reports.
func (f *File) OpenRaw() (fsys.File, error) { return f.fs.Open(f.path) }

// view calls read with the open database.
func (f *File) view(read func(*bolt.Tx) error) error {
	return readReal(f.fs, f.path, func(path string) error { return viewFile(path, read) })
}

// viewFile calls read with the database at path. bbolt trusts the offsets in a file, so viewFile
// turns panics and memory faults into ErrDamaged.
func viewFile(path string, read func(*bolt.Tx) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = Damaged("the database can't be read: %v", cause)
		}
	}()
	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: time.Second})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return errors.New("a running etcd has locked the file; stop etcd, or use `etcdctl snapshot save`")
	}
	if fsys.IsUnsupported(err) {
		return fmt.Errorf("lock %s and map it into memory: %w", path, err)
	}
	if err != nil {
		return Damaged("the database can't be opened: %v", err)
	}
	defer db.Close()
	return db.View(read)
}

// CanMap reports whether the file system of f has the locks and the memory mapping that [Open] needs. Some network file
// systems and shared folders don't. Invalid content in f doesn't make the result false.
func CanMap(f fsys.OSFile) bool {
	return !fsys.IsUnsupported(viewFile(f.Name(), func(*bolt.Tx) error { return nil }))
}

// checkVersion rejects files written by etcd 3.8 or later, which may hold data that muster would drop. Files from
// before etcd 3.6 record no version, and are accepted.
func checkVersion(tx *bolt.Tx) error {
	v, err := semver.NewVersion(string(get(tx, metaBucket, storageVersionKey)))
	if err == nil && !v.LessThan(semver.Version{Major: 3, Minor: 8}) {
		return fmt.Errorf("the file is from etcd %s, but this release of muster reads files up to etcd 3.7", v)
	}
	return nil
}

func (st *State) readRevisions(tx *bolt.Tx) error {
	last, _ := tx.Bucket([]byte(keyBucket)).Cursor().Last()
	revisions := []int64{-1, -1, -1}
	for i, b := range [][]byte{last, get(tx, metaBucket, scheduledCompactionKey), get(tx, metaBucket, finishedCompactionKey)} {
		if p, _, ok := parsePosition(b); ok {
			revisions[i] = p.Revision
		} else if b != nil {
			return Damaged("invalid revision %.20x", b)
		}
	}
	st.Compacted = max(revisions[1], revisions[2])
	st.Revision = max(1, revisions[0], st.Compacted) // a compaction may have removed the last change
	return nil
}

func (f *File) readLeasesAndAlarms(tx *bolt.Tx) error {
	err := cmp.Or(
		each(tx, leaseBucket, func(id, value []byte) error {
			var l leasepb.Lease
			err := proto.Unmarshal(value, &l)
			if b := get(tx, remainingBucket, string(id)); f.ByMuster && len(b) == 8 { // etcd keeps an outdated remainingBucket
				l.RemainingTTL = int64(binary.BigEndian.Uint64(b))
			}
			f.Leases = append(f.Leases, Lease{l.ID, l.TTL, l.RemainingTTL})
			return err
		}),
		each(tx, alarmBucket, func(key, _ []byte) error { return appendDecoded(&f.Alarms, &pb.AlarmMember{}, key) }),
	)
	f.Alarms = slices.DeleteFunc(f.Alarms, func(a *pb.AlarmMember) bool { return a.MemberID == MigrationAlarm })
	return err
}

func (a *Auth) read(tx *bolt.Tx) error {
	a.Enabled, a.Revision = bytes.Equal(get(tx, authBucket, authEnabledKey), []byte{1}), 1
	if b := get(tx, authBucket, authRevisionKey); len(b) == 8 {
		a.Revision = max(1, binary.BigEndian.Uint64(b))
	}
	return cmp.Or(
		each(tx, userBucket, func(_, value []byte) error { return appendDecoded(&a.Users, &authpb.User{}, value) }),
		each(tx, roleBucket, func(_, value []byte) error { return appendDecoded(&a.Roles, &authpb.Role{}, value) }),
	)
}

func appendDecoded[M proto.Message](list *[]M, m M, encoded []byte) error {
	*list = append(*list, m)
	return proto.Unmarshal(encoded, m)
}

// get returns the value of key in bucket, or nil if the bucket or the key does not exist.
func get(tx *bolt.Tx, bucket, key string) []byte {
	if b := tx.Bucket([]byte(bucket)); b != nil {
		return b.Get([]byte(key))
	}
	return nil
}

// each calls decode for each entry of a bucket, which need not exist.
func each(tx *bolt.Tx, bucket string, decode func(key, value []byte) error) error {
	if b := tx.Bucket([]byte(bucket)); b != nil {
		if err := b.ForEach(decode); err != nil {
			return Damaged("invalid entry in the bucket %q: %v", bucket, err)
		}
	}
	return nil
}

// Changes returns about maxBytes of the changes that follow the given position, in order.
// The result is empty at the end of the file. If etcd was compacting when it took the
// snapshot, the result may include compacted changes.
func (f *File) Changes(after Position, maxBytes int) (changes []Change, err error) {
	_, err = f.Scan(after, maxBytes, func(c Change, _ int64) error {
		changes = append(changes, Change{proto.CloneOf(c.KeyValue), c.Sub})
		return nil
	})
	return changes, err
}

// changeOverhead is the approximate size in bytes of a [Change] without its key and value. It must never change: it
// determines the batch boundaries in [File.Scan], and thereby a restored node's log index.
const changeOverhead = 64

// Scan is like [File.Changes], but copies nothing, so visit must not keep the change. valueAt is the offset of the
// change's value in the file, or 0 if that is unknown. Scan returns the position of the last change that it has
// visited. At the end of the file, it returns the position that it was given.
func (f *File) Scan(after Position, maxBytes int, visit func(c Change, valueAt int64) error) (Position, error) {
	err := f.view(func(tx *bolt.Tx) error {
		cursor, mapped, kv := tx.Bucket([]byte(keyBucket)).Cursor(), tx.DB().Info().Data, &mvccpb.KeyValue{}
		key, value := cursor.Seek(after.Next(after.Revision).append(nil))
		for ; key != nil && maxBytes > 0; key, value = cursor.Next() {
			p, deleted, ok := parsePosition(key)
			c := Change{kv, p.Sub}
			ok = ok && after.Less(p) && p.Revision <= f.Revision && int64(len(value)) < f.Size && decodeInPlace(value, kv)
			if ok && len(value) == 0 {
				continue // it only marks a bumped revision
			}
			if deleted {
				c.ModRevision = p.Revision
			}
			if !ok || !c.Valid() || c.Deleted() != deleted || c.ModRevision != p.Revision {
				return Damaged("invalid change of a key after revision %d", after.Revision)
			}
			valueAt := int64(reflect.ValueOf(&kv.Value).Elem().Pointer() - mapped)
			if valueAt < 0 || valueAt > f.Size-int64(len(kv.Value)) {
				valueAt = 0 // bbolt may copy a small bucket to the heap
			}
			if err := visit(c, valueAt); err != nil {
				return err
			}
			after, maxBytes = p, maxBytes-len(value)-changeOverhead
		}
		return nil
	})
	return after, err
}

// decodeInPlace is like [proto.Unmarshal], but the key and the value of kv alias b. It reports whether b is valid.
func decodeInPlace(b []byte, kv *mvccpb.KeyValue) bool {
	const fields = 7 // the arrays are indexed by the field numbers in etcd's kv.proto
	var ints [fields]uint64
	var data [fields][]byte
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return false
		}
		switch b = b[n:]; {
		case field < fields && kind == protowire.VarintType:
			ints[field], n = protowire.ConsumeVarint(b)
		case field < fields && kind == protowire.BytesType:
			data[field], n = protowire.ConsumeBytes(b)
		default:
			n = protowire.ConsumeFieldValue(field, kind, b)
		}
		if n < 0 {
			return false
		}
		b = b[n:]
	}
	kv.Key, kv.CreateRevision, kv.ModRevision = data[1], int64(ints[2]), int64(ints[3])
	kv.Version, kv.Value, kv.Lease = int64(ints[4]), data[5], int64(ints[6])
	return true
}

// Missing returns the elements of puts that the file does not contain. It looks them up
// by revision and sub-revision.
func (f *File) Missing(puts []Change) (missing []Change, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		b := tx.Bucket([]byte(keyBucket))
		for _, c := range puts {
			if b.Get(c.Position().append(nil)) == nil {
				missing = append(missing, c)
			}
		}
		return nil
	})
	return missing, err
}
