// Package unpack finds a snapshot file in compressed data and in archives. Each command and call that reads a snapshot
// file uses it, so that all of them accept the same forms.
package unpack

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"cmp"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	// HeadLen is the number of bytes from which the format of a file is detected.
	HeadLen = 512

	// maxDepth limits how many layers of archiving and compression may wrap a snapshot.
	maxDepth = 6
	// maxZstdWindow limits the memory for decompressing. The program zstd has the same default.
	maxZstdWindow = 128 << 20
	// maxListed limits the number of snapshots that an error names.
	maxListed = 20
)

// Format is a kind of archive or compression.
type Format string

// These are the formats that the package recognizes. It can't read Xz.
const (
	Gzip  Format = "gzip"
	Zstd  Format = "zstd"
	Bzip2 Format = "bzip2"
	Xz    Format = "xz"
	Tar   Format = "tar"
	Zip   Format = "zip"
)

// plainSnapshot is the format of a file that Options.IsSnapshot accepts.
const plainSnapshot Format = "snapshot"

// Options says what [Find] looks for. Only Entry, TempDir and ErrUnsupported are optional.
type Options struct {
	FS fsys.FS // the file system of TempDir, and of the input if that is a file

	// IsSnapshot reports whether a file is a snapshot, given up to [HeadLen] of its first bytes.
	IsSnapshot func(start []byte) bool

	Entry   string // name of the snapshot in an archive; needed if the archive has several
	Choose  string // tells the user how to choose among several snapshots
	TempDir string // where a zip archive is copied if it is not a regular file; default: os.TempDir

	ErrForeign error // is wrapped if the input has no snapshot
	ErrDamaged error // is wrapped if an archive or compressed data is damaged

	// ErrUnsupported is wrapped if the input may be intact, but the user has to unpack it or choose a snapshot.
	ErrUnsupported error
}

// detect identifies a file's format from its first [HeadLen] bytes. It returns "" for an unknown format.
func detect(start []byte, isSnapshot func(start []byte) bool) Format {
	has := func(offset int, magic string) bool {
		return len(start) >= offset && bytes.HasPrefix(start[offset:], []byte(magic))
	}
	_, notTar := tar.NewReader(bytes.NewReader(start)).Next() // the oldest headers have only a checksum
	switch {
	case notTar == nil, has(257, "ustar\x0000"), has(257, "ustar  \x00"): // before the others: a tar file may begin with any bytes
		return Tar
	case has(0, "\x1f\x8b\x08"):
		return Gzip
	case has(0, "\x28\xb5\x2f\xfd"), has(1, "\x2a\x4d\x18") && start[0]>>4 == 5: // a frame, or a skippable frame
		return Zstd
	case has(0, "BZh") && has(4, "1AY&SY"):
		return Bzip2
	case has(0, "\xfd7zXZ\x00"):
		return Xz
	case has(0, "PK\x03\x04"), has(0, "PK\x05\x06"):
		return Zip
	case isSnapshot(start): // checked last, because compressed data may have bbolt's magic number by chance
		return plainSnapshot
	}
	return ""
}

// IsPacked reports whether a file is compressed or an archive, given up to [HeadLen] of its first bytes.
func IsPacked(start []byte, isSnapshot func(start []byte) bool) bool {
	f := detect(start, isSnapshot)
	return f != "" && f != plainSnapshot
}

// Find finds the snapshot in r, which may be compressed, archived or both. It passes the snapshot and its size, or
// 0 if that is unknown, to the callback. It then reads the rest of the archive, and fails if there is a second snapshot. The
// callback's work is therefore valid only if Find returns nil.
func Find(ctx context.Context, r io.Reader, opt Options, use func(snapshot *bufio.Reader, size int64) error) error {
	s := &search{ctx: ctx, opt: opt, use: use}
	if opt.Entry != "" {
		s.opt.Entry = entryName("", opt.Entry)
	}
	source := &errorRecorder{r: ContextReader(ctx, r)}
	err := s.walk(item{Reader: source, file: fsys.Reopenable(opt.FS, r)})
	// If no snapshot was found, try to tell the user what kind of file the input is. Do so even if the first read has
	// failed, because the input may be a directory.
	if len(s.found) == 0 && ctx.Err() == nil && (err == nil || len(s.head) == 0) {
		if other := s.nameOtherKind(r); other != nil {
			other.Err = cmp.Or(source.err, opt.ErrForeign)
			return other
		}
	}
	switch {
	case source.err != nil, ctx.Err() != nil: // a decoder may have reported this error as damage
		return cmp.Or(source.err, ctx.Err())
	case err != nil:
		return cmp.Or(s.invalid, err)
	case len(s.found) > 1:
		return s.unsupported("the archive holds %d snapshots; %s: %s",
			len(s.found), opt.Choose, strings.Join(s.found[:min(len(s.found), maxListed)], ", "))
	case len(s.found) == 1:
		return s.invalid
	case opt.Entry != "":
		return fmt.Errorf("the file is not an archive with a snapshot named %q", opt.Entry)
	case s.archive:
		return fmt.Errorf("%w, and none of the files in it is one", opt.ErrForeign)
	}
	return opt.ErrForeign
}

// search is the state of one call of Find.
type search struct {
	ctx context.Context
	opt Options
	use func(*bufio.Reader, int64) error

	archive bool     // an archive was seen
	found   []string // the quoted names of the snapshots
	invalid error    // why the first snapshot can't be used

	head  []byte          // the first bytes of the input
	other *filekind.Error // describes the first packed file that has another of muster's formats
}

// unsupported returns an error with the given text, which wraps Options.ErrUnsupported if that is set.
func (s *search) unsupported(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if s.opt.ErrUnsupported == nil {
		return err
	}
	return fmt.Errorf("%w: %w", s.opt.ErrUnsupported, err)
}

// nameOtherKind returns an error naming r's file type if r is a muster file but not a snapshot, and nil otherwise.
func (s *search) nameOtherKind(r io.Reader) *filekind.Error {
	text := filekind.DescribeInput(s.opt.FS, r, s.head,
		filekind.Packed, filekind.Tar, filekind.Snapshot, filekind.NativeSnapshot)
	if text != "" && s.other == nil {
		return &filekind.Error{Input: "not a snapshot: it", Description: text}
	}
	return s.other
}

// noteKind detects a file's format from its first bytes, for use in the error message if no snapshot is found.
func (s *search) noteKind(it item, start []byte) {
	switch kind := filekind.Of(start); {
	case it.depth == 0:
		s.head = bytes.Clone(start)
	case s.other != nil, kind == filekind.Unknown, detect(start, s.opt.IsSnapshot) != "":
	case it.name == "":
		s.other = &filekind.Error{Input: "not a snapshot: once decompressed, it", Description: kind.Describe("")}
	default:
		s.other = &filekind.Error{Input: fmt.Sprintf("not a snapshot: once unpacked, %q", it.name), Description: kind.Describe("")}
	}
}

// item is a stream to unpack: either the original input, or a file nested in it.
type item struct {
	io.Reader
	file  fsys.RandomAccess // the same bytes as Reader, or nil if they are not in a file
	name  string            // path in the enclosing archives; "" outside an archive
	size  int64             // 0 if unknown
	depth int               // number of enclosing archives and compressions
}

// walk looks for snapshots in the input, or in a file inside it. It ignores a file of an unknown format.
func (s *search) walk(it item) error {
	in := bufio.NewReaderSize(ContextReader(s.ctx, it.Reader), 64<<10)
	start, err := in.Peek(HeadLen)
	if err != nil && err != io.EOF {
		return err
	}
	it.Reader = in
	s.noteKind(it, start)
	switch f := detect(start, s.opt.IsSnapshot); {
	case f == "", f == Xz && it.name != "":
		return nil
	case f == plainSnapshot:
		return s.take(it, in)
	case f == Xz:
		return s.unsupported("muster can't read the format xz: decompress the file first")
	case it.depth == maxDepth:
		return s.unsupported("more than %d archives and compressions are nested", maxDepth)
	case f == Tar:
		return s.walkTar(it)
	case f == Zip:
		return s.walkZip(it)
	default:
		return s.decompress(it, f)
	}
}

// take records a snapshot that was found in the input, and passes the first one to the caller of Find.
func (s *search) take(it item, in *bufio.Reader) error {
	if s.opt.Entry != "" && s.opt.Entry != it.name {
		return nil
	}
	if s.found = append(s.found, fmt.Sprintf("%q", it.name)); len(s.found) > 1 {
		return nil
	}
	err := s.use(in, it.size)
	if it.name != "" && err != nil {
		s.invalid = fmt.Errorf("%q: %w", it.name, err)
		return nil // the user needs to know if the archive has another snapshot
	}
	return err
}

func (s *search) decompress(it item, f Format) error {
	var plain io.Reader
	switch f {
	case Gzip:
		z, err := gzip.NewReader(it)
		if err != nil {
			return s.decodeError(f, err)
		}
		plain = z
	case Zstd:
		z, err := zstd.NewReader(it, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
		if err != nil {
			return err
		}
		defer z.Close()
		plain = z
	default:
		plain = bzip2.NewReader(it)
	}
	plain = &decoder{Reader: plain, format: f, search: s}
	before := len(s.found)
	err := s.walk(item{Reader: plain, name: it.name, depth: it.depth + 1})
	if err == nil && len(s.found) > before {
		_, err = io.Copy(io.Discard, plain) // the checksum follows the end of a tar archive
	}
	return err
}

func (s *search) walkTar(it item) error {
	s.archive = true
	for files := tar.NewReader(it); ; {
		h, err := files.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil && !errors.Is(err, tar.ErrInsecurePath) { // no name is used as a path
			return s.decodeError(Tar, err)
		}
		open := func() (io.ReadCloser, error) { return io.NopCloser(files), nil }
		if err := s.walkEntry(it, Tar, h.Name, h.Size, open); err != nil {
			return err
		}
	}
}

func (s *search) walkZip(it item) (err error) {
	s.archive = true
	if it.file == nil { // the list of files is at the end
		temp, err := fsys.NewTempFile(s.opt.FS, s.opt.TempDir, it.size)
		if err != nil {
			return err
		}
		defer temp.Close()
		if _, err := io.Copy(temp, it); err != nil {
			return err
		}
		it.file = temp.File
	}
	info, err := it.file.Stat()
	if err != nil {
		return err
	}
	files, err := zip.NewReader(it.file, info.Size())
	if err != nil && !errors.Is(err, zip.ErrInsecurePath) {
		return s.decodeError(Zip, err)
	}
	for _, f := range files.File {
		open := f.Open
		if encrypted := f.Flags&1 != 0; encrypted {
			open = func() (io.ReadCloser, error) { return nil, zip.ErrAlgorithm }
		}
		if err := s.walkEntry(it, Zip, f.Name, int64(f.UncompressedSize64), open); err != nil {
			return err
		}
	}
	return nil
}

// walkEntry looks for snapshots in one file of an archive. A file whose format can't be read
// is an error, because it may be the snapshot that the user wants.
func (s *search) walkEntry(archive item, f Format, name string, size int64, open func() (io.ReadCloser, error)) error {
	name = entryName(archive.name, name)
	if size <= 0 || s.opt.Entry != "" && !strings.HasPrefix(s.opt.Entry+"/", name+"/") {
		return nil
	}
	r, err := open()
	if err != nil {
		return fmt.Errorf("%q: %w", name, s.decodeError(f, err))
	}
	defer r.Close()
	plain := &decoder{Reader: r, format: f, search: s}
	if err := s.walk(item{Reader: plain, name: name, size: size, depth: archive.depth + 1}); err != nil {
		return fmt.Errorf("%q: %w", name, err)
	}
	return nil
}

// entryName returns the name of a file in an archive, without a leading "./" or "/".
func entryName(archive, name string) string {
	return cmp.Or(path.Join("/", archive, name)[1:], ".")
}

// decoder wraps the reader that unpacks a snapshot, and makes its errors understandable to the user.
type decoder struct {
	io.Reader
	format Format
	search *search
	ended  bool
}

// Read implements io.Reader.
func (d *decoder) Read(b []byte) (int, error) {
	if d.ended {
		return 0, io.EOF
	}
	n, err := d.Reader.Read(b)
	// Some programs pad compressed data with zeros. The decompressors take those for a wrong header.
	if d.ended = err == io.EOF || errors.Is(err, gzip.ErrHeader) || errors.Is(err, zstd.ErrMagicMismatch); d.ended {
		return n, io.EOF
	}
	return n, d.search.decodeError(d.format, err)
}

// decodeError converts the error of a decoder into an error for the user.
func (s *search) decodeError(f Format, err error) error {
	switch {
	case err == nil, errors.Is(err, s.opt.ErrDamaged), errors.As(err, new(*os.PathError)):
		return err
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return s.unsupported("the zstd data needs more than %d MiB of memory: decompress it with `zstd -d --long=31`", maxZstdWindow>>20)
	case errors.Is(err, zip.ErrAlgorithm):
		return s.unsupported("the file is encrypted, or compressed by a method that muster can't read: extract it with unzip")
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return fmt.Errorf("%w: the %s file is incomplete", s.opt.ErrDamaged, f)
	case errors.Is(err, zip.ErrFormat):
		return fmt.Errorf("%w: the zip file is incomplete or invalid", s.opt.ErrDamaged)
	}
	return fmt.Errorf("%w: the %s file is invalid: %s", s.opt.ErrDamaged, f, err.Error())
}

// errorRecorder wraps a reader and records its error.
type errorRecorder struct {
	r   io.Reader
	err error
}

// Read implements io.Reader.
func (e *errorRecorder) Read(b []byte) (int, error) {
	n, err := e.r.Read(b)
	if err != io.EOF {
		e.err = cmp.Or(e.err, err)
	}
	return n, err
}

// ContextReader returns a reader that reads from r, and fails once ctx has ended.
func ContextReader(ctx context.Context, r io.Reader) io.Reader { return contextReader{ctx, r} }

type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (r contextReader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.r.Read(b)
}
