package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/backup"
	"github.com/musterhq/muster/kv"
)

// Options configures how [Describe] and [Restore] read a snapshot. The zero value is valid.
type Options struct {
	SkipHashCheck bool              // accept a snapshot in etcd's format whose checksum is missing or wrong
	Progress      func(percent int) // called from time to time while the snapshot is extracted
	// TempDir is the directory for temporary files; "" stands for [os.TempDir]. A stream that
	// is not a regular file is copied there, because etcd's format can't be read in order.
	TempDir string
}

// Info describes a snapshot.
type Info struct {
	kv.ImageInfo
	Bytes int64 // size of the snapshot
}

// Describe verifies a snapshot and describes its content. It extracts the snapshot in
// opt.TempDir, which needs as much space as the snapshot has.
func Describe(ctx context.Context, r io.Reader, opt Options) (info Info, err error) {
	dir, err := os.MkdirTemp(opt.TempDir, tempPrefix)
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	err = withVerified(ctx, r, opt, func(d *digest, extract func(dir string) error) (err error) {
		if err := extract(dir); err != nil {
			return err
		}
		info.Bytes = d.size
		info.ImageInfo, err = kv.InspectImage(ctx, vfs.Default, dir)
		return withName(r, err)
	})
	return info, err
}

// RestoreOptions configures [Restore]. The zero value is valid.
type RestoreOptions struct {
	Options
	Node          muster.RestoreOptions // Restore sets its Source
	BumpRevision  int64                 // see kv.FoundingOptions
	MarkCompacted bool                  // see kv.FoundingOptions
}

// Restore verifies a snapshot, and creates dir as the data directory of a new cluster with the
// snapshot's content. See [muster.Restore].
func Restore(ctx context.Context, r io.Reader, dir string, opt RestoreOptions) (out muster.Restoration, err error) {
	founding := kv.FoundingOptions{BumpRevision: opt.BumpRevision, MarkCompacted: opt.MarkCompacted, KeepAlarms: true}
	err = withVerified(ctx, r, opt.Options, func(d *digest, extract func(dir string) error) (err error) {
		// Nodes found a cluster together only if their Source is equal, in every release. Pebble's
		// files differ between two restores, but the state depends only on these values.
		d.sum.Write(d.tail)
		opt.Node.Source = fmt.Sprintf("%x %d %t", d.sum.Sum(nil), opt.BumpRevision, opt.MarkCompacted)
		out, err = muster.Restore(dir, opt.Node, func(image string) (uint64, error) {
			if err := extract(image); err != nil {
				return 0, err
			}
			return kv.PrepareFounding(vfs.Default, image, founding)
		})
		return err
	})
	return out, err
}

const tempPrefix = "muster-snapshot-"

// withVerified verifies the snapshot in r, and then calls use. Until use returns, extract
// converts the snapshot to the files of a store in an empty directory.
func withVerified(ctx context.Context, r io.Reader, opt Options, use func(*digest, func(string) error) error) (err error) {
	in := r
	file, ok := r.(*os.File)
	if !ok || !canReopen(file) {
		if file, err = os.CreateTemp(opt.TempDir, tempPrefix); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, file.Close(), os.Remove(file.Name())) }()
		in = io.TeeReader(r, &syncingWriter{file: file})
	}
	d, err := scan(ctx, in, opt.SkipHashCheck)
	if err != nil {
		return withName(r, err)
	}
	return use(d, func(dir string) error {
		if !d.oldFormat {
			return withName(r, kv.Import(ctx, file.Name(), dir, opt.Progress))
		}
		_, err := backup.Extract(contextReader{ctx, io.NewSectionReader(file, 0, d.size)}, vfs.Default, dir)
		return withName(r, err)
	})
}

// canReopen reports whether opening f by its name gives the same bytes as reading f.
func canReopen(f *os.File) bool {
	at, seekErr := f.Seek(0, io.SeekCurrent)
	opened, openedErr := f.Stat()
	named, namedErr := os.Stat(f.Name())
	return cmp.Or(seekErr, openedErr, namedErr) == nil && at == 0 && opened.Mode().IsRegular() && os.SameFile(opened, named)
}
