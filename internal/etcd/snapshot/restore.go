package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/backup"
	"github.com/musterhq/muster/internal/etcd/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
)

// Options configures how [Describe] and [Restore] read a snapshot. The zero value is valid.
type Options struct {
	SkipHashCheck bool              // accept a snapshot in etcd's format whose checksum is missing or wrong
	Progress      func(percent int) // called from time to time while the snapshot is extracted
	Entry         string            // name of the snapshot in an archive; needed if the archive has several
	// TempDir is the directory for temporary files. A snapshot that is not a plain, regular file is
	// copied there, because etcd's format can't be read in order. The default is [os.TempDir], but
	// [Restore] prefers the disk of the data directory unless TMPDIR is set.
	TempDir string
}

// Info describes a snapshot.
type Info struct {
	kv.ImageInfo
	Bytes int64 // size of the plain snapshot
}

// Describe verifies a snapshot and describes its content. It extracts the snapshot in
// opt.TempDir, which needs as much space as the plain snapshot has, or twice that for a copy.
func Describe(ctx context.Context, r io.Reader, opt Options) (info Info, err error) {
	fs := fsys.FromContext(ctx)
	dir, err := fsys.MkdirTemp(fs, opt.TempDir, tempPrefix)
	if err != nil {
		return info, tempError(err)
	}
	defer func() { err = errors.Join(err, fs.RemoveAll(dir)) }()
	err = withVerified(ctx, r, opt, func(d *digest, extract func(dir string) error) (err error) {
		if err := extract(dir); err != nil {
			return err
		}
		info.Bytes = d.size
		info.ImageInfo, err = kv.InspectImage(ctx, storefs.For(fs), dir)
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

	// BeforeWrite, if not nil, is called after the snapshot has been verified, and before the data
	// directory is changed.
	BeforeWrite func() error
}

// Restore verifies a snapshot, and creates dir as the data directory of a new cluster with the
// snapshot's content. See [muster.Restore].
func Restore(ctx context.Context, r io.Reader, dir string, opt RestoreOptions) (out muster.Restoration, err error) {
	founding := kv.FoundingOptions{BumpRevision: opt.BumpRevision, MarkCompacted: opt.MarkCompacted, KeepAlarms: true}
	fs := fsys.FromContext(ctx)
	opt.TempDir = cmp.Or(opt.TempDir, tempDirFor(fs, dir))
	err = withVerified(ctx, r, opt.Options, func(d *digest, extract func(dir string) error) (err error) {
		// Nodes found a cluster together only if their Source is equal, in every release. Pebble's
		// files differ between two restores, but the state depends only on these values.
		d.sum.Write(d.tail)
		opt.Node.Source = fmt.Sprintf("%x %d %t", d.sum.Sum(nil), opt.BumpRevision, opt.MarkCompacted)
		if opt.BeforeWrite != nil {
			if err := opt.BeforeWrite(); err != nil {
				return err
			}
		}
		out, err = muster.RestoreContext(ctx, dir, opt.Node, func(image string) (uint64, error) {
			if err := extract(image); err != nil {
				return 0, err
			}
			return kv.PrepareFounding(storefs.For(fs), image, founding)
		})
		return err
	})
	return out, err
}

// withVerified verifies the snapshot in r, and then calls use. Until use returns, extract
// converts the snapshot to the files of a store in an empty directory.
func withVerified(ctx context.Context, r io.Reader, opt Options, use func(*digest, func(string) error) error) error {
	var d *digest
	var temp *tempFile
	fs := fsys.FromContext(ctx)
	plain := reopenable(fs, r)
	err := unpack(ctx, r, opt, func(snapshot io.Reader, size int64) (err error) {
		if plain == nil || !isSnapshot(plain) {
			if temp, err = createTemp(fs, opt.TempDir, size); err != nil {
				return err
			}
			snapshot = io.TeeReader(snapshot, temp)
		}
		d, err = scan(ctx, snapshot, opt.SkipHashCheck)
		return err
	})
	if temp != nil {
		defer temp.Close()
	}
	if err != nil {
		return withName(r, err)
	}
	return use(d, func(dir string) error {
		if temp != nil {
			return withName(r, d.extract(ctx, temp.path, dir, opt.Progress))
		}
		return withName(r, d.extract(ctx, plain.Name(), dir, opt.Progress))
	})
}

// isSnapshot reports whether f is a plain snapshot.
func isSnapshot(f io.ReaderAt) bool {
	start := make([]byte, blockLen)
	n, _ := f.ReadAt(start, 0) // after an error, n is too small for a snapshot
	return detect(start[:n]) == formatSnapshot
}

// extract converts the plain snapshot at path, which d describes, to the files of a store in dir.
func (d *digest) extract(ctx context.Context, path, dir string, progress func(percent int)) error {
	if !d.oldFormat {
		return kv.Import(ctx, path, dir, progress)
	}
	fs := fsys.FromContext(ctx)
	if err := fsys.CheckSpace(fs, dir, d.size); err != nil {
		return err
	}
	f, err := fs.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = backup.Extract(contextReader{ctx, io.NewSectionReader(f, 0, d.size)}, storefs.For(fs), dir)
	return err
}
