package snapshot

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	library "github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storage/unpack"
)

// Options configures how [Describe] and [Open] read a snapshot. The zero value is valid.
type Options struct {
	SkipHashCheck bool              // accept a snapshot in etcd's format whose checksum is missing or wrong
	Progress      func(percent int) // called from time to time while the snapshot is extracted
	Verified      func(bytes int64) // called from time to time while it is verified, with the number of bytes read
	Entry         string            // name of the snapshot in an archive; needed if the archive has several
	Library       bool              // also accept a file of Node.Backup; see File.Library
	// TempDir is the directory for temporary files. A snapshot that is not a plain, regular file is
	// copied there, because etcd's format can't be read in order. The default is [os.TempDir].
	TempDir string
}

// Info describes a snapshot.
type Info struct {
	kv.SnapshotInfo
	Doubt   []string       // see Note.Doubt
	Bytes   int64          // size of the plain snapshot
	Library *library.Saved // see File.Library; if it is set, SnapshotInfo is zero
}

// Describe verifies a snapshot and describes its content. It reads a plain file in place, and then needs no writable
// directory. Other input is first copied to opt.TempDir.
func Describe(ctx context.Context, r io.Reader, opt Options) (info Info, err error) {
	f, err := Open(ctx, r, opt)
	if err != nil {
		return info, err
	}
	defer f.Close()
	info = Info{Bytes: f.digest.size, Doubt: f.Doubt, Library: f.Library}
	if f.Library == nil {
		info.SnapshotInfo, err = f.inspect(ctx, opt.TempDir)
	}
	return info, withName(r, err)
}

func (f *File) inspect(ctx context.Context, tempDir string) (info kv.SnapshotInfo, err error) {
	fs := fsys.FromContext(ctx)
	if !f.digest.native {
		err = UseScratch(fs, tempDir, func(dir string) (err error) {
			info, err = kv.InspectFile(ctx, fs, f.path, dir)
			return err
		})
		if errors.Is(err, ErrScratch) || fsys.IsFull(err) {
			return kv.InspectFile(ctx, fs, f.path, "") // with all keys in memory, as in etcdutl
		}
		return info, err
	}
	file, err := fs.Open(f.path)
	if err != nil {
		return info, err
	}
	defer file.Close()
	const dir = "snapshot"
	files, err := snapshotv1.InPlace(io.NewSectionReader(file, 0, f.digest.size), dir)
	if err != nil {
		return info, err
	}
	return kv.InspectSnapshot(ctx, files, dir)
}

// WithStore verifies a snapshot, loads it into a temporary store, and passes that store and the snapshot's note to
// read. The store is in opt.TempDir, which needs as much free space as the uncompressed snapshot takes. It needs twice
// that if the input must first be copied there.
func WithStore(ctx context.Context, r io.Reader, opt Options, read func(*kv.Store, Note) error) error {
	f, err := Open(ctx, r, opt)
	if err != nil {
		return err
	}
	defer f.Close()
	fs := fsys.FromContext(ctx)
	return UseScratch(fs, opt.TempDir, func(dir string) error {
		if err := f.Extract(ctx, dir); err != nil {
			return err
		}
		return kv.ReadSnapshot(storefs.For(fs), dir, func(s *kv.Store) error { return read(s, f.Note) })
	})
}

// File is a snapshot whose checksums have been verified.
type File struct {
	Note
	Sum       []byte // SHA-256 of the whole plain snapshot
	NoHistory bool   // if the caller sets it, Extract may leave out the history
	// Library describes a file of Node.Backup, and is nil for a snapshot of the store. Only ReadPlain reads such a file.
	Library *library.Saved

	input    io.Reader
	digest   *digest
	path     string         // of the plain snapshot
	temp     *fsys.TempFile // nil if the input is the plain snapshot
	progress func(percent int)
}

// Open reads r to its end, and verifies the snapshot in it. The caller must close the result. The errors include
// those of [Verify].
func Open(ctx context.Context, r io.Reader, opt Options) (*File, error) {
	f, fs := &File{input: r, progress: opt.Progress}, fsys.FromContext(ctx)
	plain := fsys.Reopenable(fs, r)
	err := find(ctx, r, opt, func(snapshot io.Reader, size int64) (err error) {
		if plain != nil && isSnapshot(plain) && etcdsnap.CanMap(plain) {
			f.path = plain.Name()
		} else {
			if f.temp, err = fsys.NewTempFile(fs, opt.TempDir, size); err != nil {
				return err
			}
			f.path, snapshot = f.temp.Path, io.TeeReader(snapshot, f.temp)
		}
		if opt.Verified != nil {
			snapshot = io.TeeReader(snapshot, &counter{report: opt.Verified})
		}
		f.digest, err = scan(ctx, snapshot, opt.SkipHashCheck)
		return err
	})
	if err == nil {
		f.Library = f.digest.library
		err = f.readNote(ctx)
	}
	if err != nil {
		f.Close()
		return nil, withName(r, err)
	}
	_, _ = f.digest.sum.Write(f.digest.tail)
	f.Sum = f.digest.sum.Sum(nil)
	return f, nil
}

// Extract converts the snapshot to the files of a store in the empty directory dir.
func (f *File) Extract(ctx context.Context, dir string) error {
	if f.digest.native {
		return withName(f.input, f.extractNative(ctx, dir))
	}
	return withName(f.input, kv.Import(ctx, f.path, dir, f.NoHistory, f.progress))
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
	accepts := Options{Library: true}.accepts
	return accepts(start[:n]) && !unpack.IsPacked(start[:n], accepts)
}

// accepts reports whether a file with these first bytes is a snapshot that the caller can use.
func (opt Options) accepts(start []byte) bool {
	return etcdsnap.Detect(start) || snapshotv1.Detect(start) || opt.Library && filekind.Of(start) == filekind.LibraryBackup
}

// find calls [unpack.Find] for a snapshot of the store. The callback gets a lower bound on the snapshot's size.
func find(ctx context.Context, r io.Reader, opt Options, use func(snapshot io.Reader, size int64) error) error {
	return unpack.Find(ctx, r, unpack.Options{
		FS:         fsys.FromContext(ctx),
		IsSnapshot: opt.accepts,
		Entry:      opt.Entry,
		Choose:     "choose one with --entry",
		TempDir:    opt.TempDir,
		ErrForeign: etcdsnap.ErrForeign,
		ErrDamaged: etcdsnap.ErrDamaged,
	}, func(snapshot *bufio.Reader, size int64) error {
		start, _ := snapshot.Peek(blockLen) // the callback gets the error again
		return use(snapshot, max(size, etcdsnap.MinSize(start)))
	})
}

func (f *File) extractNative(ctx context.Context, dir string) error {
	fs := fsys.FromContext(ctx)
	if err := fsys.CheckSpace(fs, dir, f.digest.size); err != nil {
		return err
	}
	return f.ReadPlain(ctx, func(in io.Reader) error {
		_, err := snapshotv1.Extract(in, storefs.For(fs), dir)
		return err
	})
}

// ReadPlain passes the plain snapshot to read. The reader fails when ctx ends.
func (f *File) ReadPlain(ctx context.Context, read func(io.Reader) error) error {
	file, err := fsys.FromContext(ctx).Open(f.path)
	if err != nil {
		return err
	}
	defer file.Close()
	var in io.Reader = unpack.ContextReader(ctx, io.NewSectionReader(file, 0, f.digest.size))
	if f.progress != nil {
		in = io.TeeReader(in, &counter{report: func(n int64) { f.progress(int(100 * n / f.digest.size)) }})
	}
	return read(in)
}

// counter is an io.Writer that counts bytes and passes the running total to a callback.
type counter struct {
	total  int64
	report func(total int64)
}

// Write implements io.Writer.
func (c *counter) Write(b []byte) (int, error) {
	c.total += int64(len(b))
	c.report(c.total)
	return len(b), nil
}
