package bulk

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// This file and the other versions*.go files list the key versions of a store in the order of their revisions, as
// etcd's format needs them. The store has them in the order of their keys, and its event log begins only at the
// compacted revision.
//
// The code scans the store twice, and uses at most a third of the free disk space. It uses the first of these
// methods for which there is room:
//
//  1. It sorts keys and values in a file.
//  2. It sorts the keys in a file, and looks up each value.
//  3. It packs the keys in memory, and looks up each value. If the keys exceed the memory limit, which takes
//     several million, it scans the store again for the rest.

// Versions sorts key versions by revision. The caller must close it.
type Versions struct {
	Scratch     Scratch           // Dir is "" if the disk is full; otherwise Close deletes it
	MemoryBytes int               // limit for the packed keys
	Progress    func(percent int) // called by Sort, and by Records with mvcc.KeysOnly; may be nil

	db     pebble.Reader
	scan   func(visit func(mvcc.Change) error) error
	sorter Sorter
	packed *packedKeys // nil if the sorter has the versions
	detail mvcc.Detail // whether the sorted entries include the values
	kv     mvccpb.KeyValue

	count, visited int64 // the number of key versions, and of calls of advance
}

// entry is a key version that is being sorted.
type entry struct {
	mvcc.Revision
	head uint64 // twice the length of etcd's record, plus 1 for a delete
	data []byte // that record, or only the user key
}

// entryOverhead is the approximate size of a key version in the temporary sort file, besides its key and value.
const entryOverhead = 32

// Sort sorts the key versions of db that scan visits. Each call of scan must visit the same versions.
func (v *Versions) Sort(db pebble.Reader, scan func(visit func(mvcc.Change) error) error) error {
	v.db, v.scan = db, scan
	packed := &packedKeys{limit: v.MemoryBytes, scan: v.scanEntries}
	var keyBytes, valueBytes int64
	err := scan(func(c mvcc.Change) error {
		v.count++
		keyBytes, valueBytes = keyBytes+int64(len(c.Key)+entryOverhead), valueBytes+int64(len(c.Value))
		packed.sample(&c)
		return nil
	})
	if err != nil {
		return err
	}
	if err = v.sortInFile(mvcc.WithValues, keyBytes+valueBytes); fsys.IsFull(err) {
		err = v.sortInFile(mvcc.KeysOnly, keyBytes)
	}
	if fsys.IsFull(err) {
		v.packed, err = packed, nil
		packed.divide()
	}
	return err
}

// sortInFile sorts the key versions, about size bytes in total, in a temporary file. It returns ENOSPC if the disk has
// too little free space.
func (v *Versions) sortInFile(detail mvcc.Detail, size int64) error {
	if v.detail, v.sorter.Scratch = detail, v.Scratch; v.Scratch.Dir == "" {
		return syscall.ENOSPC
	}
	// Require free space of three times the data's size: once for the sort file, and twice for the exported snapshot,
	// which may be saved to the same disk with half-empty pages.
	if err := fsys.CheckSpace(v.Scratch.FS, v.Scratch.Dir, 3*size); err != nil {
		return err
	}
	v.sorter.Scratch.MinFree = size / 2 // stop if the member's own writes fill the disk meanwhile
	var key, value []byte
	err := v.scanEntries(func(e entry) error {
		key, value = mvcc.AppendEventKey(key[:0], e.Revision), append(binary.AppendUvarint(value[:0], e.head), e.data...)
		return v.sorter.Add(key, value)
	})
	if err == nil {
		err = v.sorter.Flush()
	}
	if err != nil {
		return errors.Join(err, v.sorter.Close())
	}
	return nil
}

// scanEntries scans the store in key order, converts each key version to a sortable entry, and passes it to visit.
func (v *Versions) scanEntries(visit func(entry) error) error {
	var record []byte
	return v.scan(func(c mvcc.Change) (err error) {
		v.advance()
		stored := c.Export(&v.kv).Stored()
		e := entry{Revision: c.Revision, head: 2 * uint64(proto.Size(stored)), data: c.Key}
		if c.Deleted() {
			e.head++
		}
		if v.Copied() {
			record, err = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(record[:0], stored)
			e.data = record
		}
		return cmp.Or(err, visit(e))
	})
}

// advance counts one processed key version, and occasionally calls v.Progress. Each version is counted twice: when it
// is scanned, and when it is listed in sorted order.
func (v *Versions) advance() {
	if v.visited++; v.Progress != nil && v.visited <= 2*v.count && (v.visited%256 == 1 || v.visited == 2*v.count) {
		v.Progress(int(50 * v.visited / v.count))
	}
}

// Copied reports whether Sort has copied the values along with the keys. If not, Records reads them from the database.
func (v *Versions) Copied() bool { return v.detail == mvcc.WithValues }

// Records lists the sorted key versions. With [mvcc.KeysOnly], the records have no Data.
func (v *Versions) Records(ctx context.Context, detail mvcc.Detail) etcdsnap.Records {
	return func(visit func(etcdsnap.Record) error) (err error) {
		values := lookup{db: v.db}
		defer func() { err = cmp.Or(err, values.close()) }()
		return v.each(ctx, func(e entry) (err error) {
			r := etcdsnap.Record{Position: etcdsnap.Position{Revision: e.Main, Sub: e.Sub}, Deleted: e.head%2 == 1, Len: int(e.head / 2)}
			switch {
			case detail == mvcc.KeysOnly:
				v.advance()
			case v.Copied():
				r.Data = e.data
			default:
				r.Data, err = values.record(e)
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			return visit(r)
		})
	}
}

// each visits the key versions in the order of their revisions.
func (v *Versions) each(ctx context.Context, visit func(entry) error) error {
	if v.packed != nil {
		return v.packed.each(visit)
	}
	return v.sorter.Each(ctx, func(key, value []byte) error {
		r, _ := mvcc.SplitEventKey(key)
		head, n := binary.Uvarint(value)
		return visit(entry{r, head, value[n:]})
	})
}

// Close deletes the temporary directory.
func (v *Versions) Close() error {
	if v.Scratch.Dir == "" {
		return nil
	}
	return errors.Join(v.sorter.Close(), v.Scratch.FS.RemoveAll(v.Scratch.Dir))
}

// lookup reads single key versions.
type lookup struct {
	db     pebble.Reader
	it     *pebble.Iterator
	reads  int
	reader mvcc.Reader // used to decode versions
	kv     mvccpb.KeyValue
	buf    []byte
}

// record looks up the value of the key version e, and returns it as an encoded etcd KeyValue. The result is valid until
// the next call.
func (l *lookup) record(e entry) (_ []byte, err error) {
	if l.reads++; l.reads%1024 == 1 { // an iterator keeps all tables on the disk that existed when it was opened
		if err := l.close(); err != nil {
			return nil, err
		}
		if l.it, err = l.db.NewIter(nil); err != nil {
			return nil, err
		}
	}
	var c mvcc.Change
	if l.buf = mvcc.AppendSuffix(mvcc.AppendPrefix(l.buf[:0], e.data), e.Revision); l.it.SeekPrefixGE(l.buf) {
		c, err = l.reader.Decode(l.it)
	}
	if c.Revision != e.Revision {
		return nil, cmp.Or(err, l.it.Error(), fmt.Errorf("key %q has no version at revision %d", e.data, e.Main))
	}
	l.buf, err = proto.MarshalOptions{}.MarshalAppend(l.buf[:0], c.Export(&l.kv).Stored())
	return l.buf, err
}

func (l *lookup) close() (err error) {
	if l.it != nil {
		err, l.it = l.it.Close(), nil
	}
	return err
}
