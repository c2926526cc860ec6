package snapshot

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	library "github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storage/unpack"
)

// ErrNoChecksum means that a snapshot file has no checksum after its database.
var ErrNoChecksum = errors.New("the file does not end with a checksum: it is incomplete, " +
	"or it was copied from etcd's data directory and needs --skip-hash-check")

// Verify reads a whole snapshot and verifies its checksums. The errors include [ErrNoChecksum],
// [etcdsnap.ErrDamaged], [etcdsnap.ErrForeign], and those of ctx and r.
func Verify(ctx context.Context, r io.Reader) error { return verify(ctx, r, Options{}) }

func verify(ctx context.Context, r io.Reader, opt Options) error {
	return withName(r, find(ctx, r, opt, func(snapshot io.Reader, _ int64) error {
		_, err := scan(ctx, snapshot, false)
		return err
	}))
}

// withName adds the name of r to err, if r is a file.
func withName(r io.Reader, err error) error {
	if f, ok := r.(fsys.OSFile); ok && err != nil {
		return fmt.Errorf("%s: %w", f.Name(), err)
	}
	return err
}

// digest is a writer that computes a snapshot's size and checksum. It holds back the last [ChecksumLen] bytes from the
// hash, because a snapshot ends with its stored checksum.
type digest struct {
	library *library.Saved // set for a file of Node.Backup
	native  bool
	note    etcdsnap.Note // of a native snapshot
	size    int64
	sum     hash.Hash // of all bytes before tail
	tail    []byte
}

func (d *digest) Write(b []byte) (int, error) {
	ofB := max(0, len(b)-ChecksumLen)
	ofTail := max(0, len(d.tail)+len(b)-ChecksumLen) - ofB
	_, _ = d.sum.Write(d.tail[:ofTail])
	_, _ = d.sum.Write(b[:ofB])
	d.size, d.tail = d.size+int64(len(b)), append(append(d.tail[:0], d.tail[ofTail:]...), b[ofB:]...)
	return len(b), nil
}

// scan reads a plain snapshot to its end, and verifies its checksums.
func scan(ctx context.Context, r io.Reader, skipHashCheck bool) (*digest, error) {
	d := &digest{sum: sha256.New()}
	in := bufio.NewReaderSize(io.TeeReader(unpack.ContextReader(ctx, r), d), bufferSize)
	start, err := in.Peek(blockLen)
	switch d.native = snapshotv1.Detect(start); {
	case err != nil && err != io.EOF:
	case filekind.Of(start) == filekind.LibraryBackup:
		if d.library, err = library.ReadSaved(in); err != nil {
			return nil, err
		}
		return d, d.library.Verify()
	case d.native:
		var header snapshotv1.Header
		header, err = snapshotv1.Verify(in) // its checksums tell which file is damaged
		d.note = header.Note
	case !etcdsnap.Detect(start):
		err = etcdsnap.ErrForeign
	}
	for err == nil {
		_, err = in.Discard(bufferSize)
	}
	switch {
	case err != io.EOF:
		return nil, err
	case skipHashCheck && !d.native:
	case d.size%blockLen == 0 && !d.native:
		return nil, ErrNoChecksum
	case d.size%blockLen != ChecksumLen:
		return nil, etcdsnap.Damaged("the file is incomplete")
	case !bytes.Equal(d.sum.Sum(nil), d.tail):
		return nil, etcdsnap.Damaged("the SHA-256 at the end of the file does not match its content")
	}
	return d, nil
}

// blockLen evenly divides the size of the database in any muster or etcd snapshot. So, as in etcd, the file size modulo
// blockLen shows whether a checksum has been appended.
const blockLen = 512
