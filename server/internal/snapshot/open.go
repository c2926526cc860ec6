package snapshot

import (
	"context"
	"io"

	"github.com/musterhq/muster/internal/kvshared/snapshotv1"
	"github.com/musterhq/muster/internal/kvshared/storefs"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/scratch"
)

// Options configures how [Describe] and [Open] read a snapshot. The zero value is valid.
type Options struct {
	SkipHashCheck bool              // accept a snapshot in etcd's format whose checksum is missing or wrong
	Progress      func(percent int) // called from time to time while the snapshot is extracted
	Entry         string            // name of the snapshot in an archive; needed if the archive has several
	// TempDir is the directory for temporary files. A snapshot that is not a plain, regular file is
	// copied there, because etcd's format can't be read in order. The default is [os.TempDir].
	TempDir string
}

// Info describes a snapshot.
type Info struct {
	kv.SnapshotInfo
	Bytes int64 // size of the plain snapshot
}

// Describe verifies a snapshot and describes its content. It extracts the snapshot in opt.TempDir, which needs as much
// free space as the uncompressed snapshot takes. It needs twice that if the input must first be copied there; see
// Options.TempDir.
func Describe(ctx context.Context, r io.Reader, opt Options) (info Info, err error) {
	fs := fsys.FromContext(ctx)
	f, err := Open(ctx, r, opt)
	if err != nil {
		return info, err
	}
	defer f.Close()
	info.Bytes = f.digest.size
	err = scratch.Use(fs, opt.TempDir, func(dir string) (err error) {
		if err := f.Extract(ctx, dir); err != nil {
			return err
		}
		info.SnapshotInfo, err = kv.InspectSnapshot(ctx, storefs.For(fs), dir)
		return withName(r, err)
	})
	return info, err
}

// File is a snapshot whose checksums have been verified.
type File struct {
	Sum       []byte // SHA-256 of the whole plain snapshot
	NoHistory bool   // if the caller sets it, Extract may leave out the history

	input    io.Reader
	digest   *digest
	path     string    // of the plain snapshot
	temp     *tempFile // nil if the input is the plain snapshot
	progress func(percent int)
}

// Open reads r to its end, and verifies the snapshot in it. The caller must close the result. The errors include
// those of [Verify].
func Open(ctx context.Context, r io.Reader, opt Options) (*File, error) {
	f, fs := &File{input: r, progress: opt.Progress}, fsys.FromContext(ctx)
	plain := reopenable(fs, r)
	err := unpack(ctx, r, opt, func(snapshot io.Reader, size int64) (err error) {
		if plain != nil && isSnapshot(plain) {
			f.path = plain.Name()
		} else {
			if f.temp, err = createTemp(fs, opt.TempDir, size); err != nil {
				return err
			}
			f.path, snapshot = f.temp.path, io.TeeReader(snapshot, f.temp)
		}
		f.digest, err = scan(ctx, snapshot, opt.SkipHashCheck)
		return err
	})
	if err != nil {
		f.Close()
		return nil, withName(r, err)
	}
	f.digest.sum.Write(f.digest.tail)
	f.Sum = f.digest.sum.Sum(nil)
	return f, nil
}

// Extract converts the snapshot to the files of a store in the empty directory dir.
func (f *File) Extract(ctx context.Context, dir string) error {
	if f.NoHistory && !f.digest.oldFormat {
		return withName(f.input, kv.ImportCompacted(ctx, f.path, dir, f.progress))
	}
	return withName(f.input, f.digest.extract(ctx, f.path, dir, f.progress))
}

// Close deletes the temporary copy, if there is one.
func (f *File) Close() {
	if f.temp != nil {
		f.temp.Close()
	}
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
	_, err = snapshotv1.Extract(contextReader{ctx, io.NewSectionReader(f, 0, d.size)}, storefs.For(fs), dir)
	return err
}
