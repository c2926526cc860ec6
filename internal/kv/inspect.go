package kv

import (
	"bytes"
	"context"
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// SnapshotInfo describes the content of a snapshot.
type SnapshotInfo struct {
	Applied   uint64 // index of the last applied log entry; 0 for a file in etcd's format
	Revision  int64
	Compacted int64 // -1: there was no compaction
	Keys      int64 // number of keys that exist at Revision
	Versions  int64 // number of readable versions of all keys
	Hash      KeysHash
}

// InspectSnapshot describes the content of dir, which [Import] or [Store.Checkpoint] has written.
// It reads all keys, and changes none.
func InspectSnapshot(ctx context.Context, fs vfs.FS, dir string) (info SnapshotInfo, err error) {
	e := engineOf(newTemporary(fs))
	e.NoMerging = true
	err = e.WithSnapshot(dir, func(d *engine.Database) error {
		st := d.State.Load()
		info.Applied = st.Applied
		return scanVersions(ctx, d.DB, st.Current, st.Compacted, info.counter(st.Current, st.Compacted))
	})
	return info, err
}

// InspectFile describes a file in etcd's format, as [InspectSnapshot] would after [Import]. It sorts the keys in
// tempDir, or in memory if tempDir is "". It reads large values from the file.
func InspectFile(ctx context.Context, fs fsys.FS, file, tempDir string) (info SnapshotInfo, err error) {
	f, err := openToImport(fsys.NewContext(ctx, fs), file)
	if err != nil {
		return info, err
	}
	scratch := bulk.Scratch{FS: fs, Dir: tempDir, FileBytes: engine.TableBytes, MinFree: minFree}
	if tempDir == "" {
		scratch.FileBytes = math.MaxInt32
	}
	err = bulk.WalkFile(ctx, f, scratch, info.counter(f.Revision, f.Compacted))
	return info, err
}

// counter sets the revision fields of info, and returns a callback that counts and hashes each key version into info.
func (info *SnapshotInfo) counter(revision, compacted int64) func(c mvcc.Change, isReadable bool) error {
	h := newVersionHash(new(checksum), revision, compacted)
	info.Revision, info.Compacted = revision, compacted
	info.Hash = KeysHash{Sum: h.sum, Revision: revision, Compacted: compacted, Current: revision}
	var last []byte
	return func(c mvcc.Change, isReadable bool) error {
		if !isReadable {
			return nil
		}
		if !c.Deleted() && !bytes.Equal(c.Key, last) { // the newest version of a key comes first
			info.Keys++
		}
		h.addVersion(h.checksum, &c)
		info.Hash.Sum, info.Versions, last = h.sum, info.Versions+1, append(last[:0], c.Key...)
		return nil
	}
}
