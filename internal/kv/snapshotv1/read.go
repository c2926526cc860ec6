package snapshotv1

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// Verify checks the checksums of a snapshot's header and of the files it contains. It stops reading after the last
// file. The error is [etcdsnap.ErrDamaged] or a read error.
func Verify(r io.Reader) (Header, error) {
	buf := make([]byte, bufferSize)
	return read(r, func(f File) error { return readFile(r, f, io.Discard, buf) })
}

// Extract writes the files of a snapshot file into dir, which must be empty, and verifies their checksums. On return
// the files are synced, but dir itself is not. After an error, dir may hold some of the files. The errors are those of
// Verify and of fs.
func Extract(r io.Reader, fs vfs.FS, dir string) (Header, error) {
	buf := make([]byte, bufferSize)
	return read(r, func(f File) error {
		name := fs.PathJoin(dir, f.Path)
		if err := fs.MkdirAll(fs.PathDir(name), 0o700); err != nil {
			return err
		}
		out, err := fs.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		return errors.Join(readFile(r, f, out, buf), out.Sync(), out.Close())
	})
}

// read reads the header of a snapshot file, and then calls consume to read each file from r.
func read(r io.Reader, consume func(File) error) (Header, error) {
	h, err := readHeader(r)
	if err != nil {
		return h, err
	}
	for _, f := range h.Files {
		if err := consume(f); err != nil {
			return h, err
		}
	}
	return h, nil
}

func readFile(in io.Reader, f File, out io.Writer, buf []byte) error {
	sum := crc32.New(castagnoli)
	// Feed the checksum before the file, because a vfs.File may change the buffer that it writes.
	if n, err := io.CopyBuffer(io.MultiWriter(sum, out), io.LimitReader(in, f.Size), buf); err != nil || n < f.Size {
		return cut(cmp.Or(err, io.EOF), "in "+f.Path)
	}
	var want [crcLen]byte
	if _, err := io.ReadFull(in, want[:]); err != nil {
		return cut(err, "after "+f.Path)
	}
	if binary.LittleEndian.Uint32(want[:]) != sum.Sum32() {
		return etcdsnap.Damaged("%s has changed since it was written", f.Path)
	}
	return nil
}

// cut converts an EOF error to ErrDamaged, and returns other errors unchanged. where describes the position in the
// snapshot file, for the error message.
func cut(err error, where string) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return etcdsnap.Damaged("it ends %s", where)
	}
	return err
}
