package server

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/backup"
	"github.com/musterhq/muster/internal/etcd/etcdsnap"
	"github.com/musterhq/muster/kv"
)

// RestoreOptions configures [Restore]. The zero value is valid.
type RestoreOptions struct {
	Name, Cluster string // see muster.RestoreOptions
	Seeds         string // see muster.RestoreOptions

	// BumpRevision and MarkCompacted have the same meaning as in kv.FoundingOptions.
	BumpRevision  int64
	MarkCompacted bool

	// SkipHashCheck accepts a file in etcd's format whose checksum is missing or wrong.
	// The file member/snap/db in etcd's data directory has no checksum.
	SkipHashCheck bool
	// Progress, if set, is called from time to time with a percentage.
	Progress func(percent int)
}

// Restore creates the data directory of a new cluster with the content of a snapshot.
// The snapshot is a file that Maintenance.Snapshot of muster or of etcd 3.4 to 3.7 has
// sent. See [muster.Restore].
func Restore(file, dir string, opt RestoreOptions) (muster.Restoration, error) {
	sum := sha256.New()
	err := readSnapshot(file, func(r *bufio.Reader) error {
		_, err := r.WriteTo(sum)
		return err
	})
	if err != nil {
		return muster.Restoration{}, err
	}
	node := muster.RestoreOptions{
		Name: opt.Name, Cluster: opt.Cluster, Seeds: opt.Seeds,
		// Pebble's files differ between two restores, but the state depends only on these.
		Source: fmt.Sprintf("%x %d %t", sum.Sum(nil), opt.BumpRevision, opt.MarkCompacted),
	}
	return muster.Restore(dir, node, func(image string) (uint64, error) {
		if err := extractSnapshot(context.Background(), file, image, opt); err != nil {
			return 0, err
		}
		return kv.PrepareFounding(vfs.Default, image, kv.FoundingOptions{BumpRevision: opt.BumpRevision, MarkCompacted: opt.MarkCompacted, KeepAlarms: true})
	})
}

// extractSnapshot converts a snapshot file to the files of a store in dir.
func extractSnapshot(ctx context.Context, file, dir string, opt RestoreOptions) error {
	if opt.Progress == nil {
		opt.Progress = func(int) {}
	}
	return readSnapshot(file, func(r *bufio.Reader) error {
		if backup.Detect(r) {
			_, err := backup.Extract(r, vfs.Default, dir)
			return err
		}
		if !opt.SkipHashCheck {
			if err := etcdsnap.Verify(file); err != nil {
				return err
			}
		}
		return kv.Import(ctx, file, dir, opt.Progress)
	})
}

// SnapshotStatus describes the content of a snapshot.
type SnapshotStatus struct {
	Hash      uint32 `json:"hash"` // what Maintenance.HashKV returns for the revision
	Revision  int64  `json:"revision"`
	Compacted int64  `json:"compacted"` // the revision up to which history is compacted; -1: none
	Keys      int64  `json:"keys"`      // number of keys at the revision
	Versions  int64  `json:"versions"`  // number of versions of all keys that can be read
	Bytes     int64  `json:"bytes"`     // size of the file
}

// InspectSnapshot verifies a snapshot and describes its content. It extracts the
// snapshot to a temporary directory (TMPDIR), which needs as much space as the file.
func InspectSnapshot(ctx context.Context, file string) (s SnapshotStatus, err error) {
	dir, err := os.MkdirTemp("", "muster-snapshot-")
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := extractSnapshot(ctx, file, dir, RestoreOptions{}); err != nil {
		return s, err
	}
	info, err := kv.InspectImage(ctx, vfs.Default, dir)
	if err != nil {
		return s, fmt.Errorf("%s: %w", file, err)
	}
	st, err := os.Stat(file)
	if err != nil {
		return s, err
	}
	return SnapshotStatus{
		Hash: info.Hash.Sum, Revision: info.Revision, Compacted: info.Compacted,
		Keys: info.Keys, Versions: info.Versions, Bytes: st.Size(),
	}, nil
}

// VerifySnapshot reads a whole snapshot and verifies its checksums.
func VerifySnapshot(file string) error {
	return readSnapshot(file, func(r *bufio.Reader) error {
		if backup.Detect(r) {
			_, err := backup.Verify(r)
			return err
		}
		return etcdsnap.Verify(file)
	})
}

// readSnapshot calls read with the open file, and adds the file's name to its error.
func readSnapshot(file string, read func(*bufio.Reader) error) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := read(bufio.NewReaderSize(f, 1<<20)); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}
