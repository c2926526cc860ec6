// Package snapshot saves, verifies, describes and restores snapshot files: copies of the
// whole store, from which a new cluster can be founded. [Salvage] makes such a file from
// what is intact in the data directory of a stopped member.
//
// A snapshot is a database in etcd's format (package etcdsnap) or in the native format
// (package snapshotv1), followed by its SHA-256. The functions that read a snapshot
// accept both. They also find a snapshot in compressed data (gzip, zstd, bzip2) and
// in an archive (tar, zip), which they recognise by content.
//
// Paths refer to the file system that the context carries; see package fsys.
//
// Memory use does not depend on the number of keys. When its context ends, a function removes
// its temporary files and returns the context's error. It can't interrupt a blocked Read or
// Write of the caller's stream, so the same context should govern that stream.
package snapshot

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"io"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/storage/unpack"
)

// ChecksumLen is the length of the checksum at the end of a snapshot, in bytes.
const ChecksumLen = sha256.Size

// Store is the part of [kv.Store] that [Save] uses.
type Store interface {
	Export(ctx context.Context, note etcdsnap.Note, progress func(percent int)) (*kv.Export, error)
	ExportNative(ctx context.Context, opt kv.NativeOptions) (*kv.Export, error)
}

// SaveOptions configures [Save]. The zero value is valid.
type SaveOptions struct {
	Progress   func(percent int)          // called from time to time while the snapshot is prepared
	Prepared   func(size, revision int64) // called before the first write; size includes the checksum
	Format     Format
	Note       Note
	NoChecksum bool // leave out the checksum; see [FormatKey]
}

// Save writes a snapshot of s to w, then the checksum in a separate Write call. The snapshot is first built in a
// temporary file; see [kv.Store.Export] for its size.
func Save(ctx context.Context, w io.Writer, s Store, opt SaveOptions) error {
	db, err := export(ctx, s, opt)
	if err != nil {
		return err
	}
	defer db.Close()
	if opt.Prepared != nil {
		opt.Prepared(db.Size+ChecksumLen, db.Revision)
	}
	if opt.NoChecksum {
		return contentOf(unpack.ContextReader(ctx, db))(w)
	}
	return contentOf(unpack.ContextReader(ctx, db)).withChecksum(w)
}

// SaveAs is like [Download.SaveAs] for a store in this process. It ignores opt.Prepared and opt.NoChecksum.
func SaveAs(ctx context.Context, s Store, path, name string, opt SaveOptions) (size int64, err error) {
	db, err := export(ctx, s, opt)
	if err != nil {
		return 0, err
	}
	defer db.Close()
	return writeFile(ctx, path, name, opt.Format, func(write func(content, int64) error) error {
		return write(contentOf(unpack.ContextReader(ctx, db)).withChecksum, db.Size+ChecksumLen)
	})
}

// content is a function that writes the bytes of a snapshot to w. It may be called only once.
type content func(w io.Writer) error

func contentOf(r io.Reader) content {
	return func(w io.Writer) error {
		_, err := io.CopyBuffer(w, r, make([]byte, bufferSize))
		return err
	}
}

// withChecksum writes the content to w, and then its SHA-256. Hashing is often the slowest step of a save, so it runs
// in its own goroutine, with enough queued buffers to continue while w syncs a file.
func (c content) withChecksum(w io.Writer) error {
	const buffers = 64
	queue, sum := bufferQueue{full: make(chan []byte, buffers), free: make(chan []byte, buffers)}, make(chan []byte)
	for range buffers {
		queue.free <- nil
	}
	go func() {
		h := sha256.New()
		for b := range queue.full {
			_, _ = h.Write(b)
			queue.free <- b
		}
		sum <- h.Sum(nil)
	}()
	buffered := bufio.NewWriterSize(io.MultiWriter(queue, w), bufferSize)
	err := cmp.Or(c(buffered), buffered.Flush())
	close(queue.full)
	if checksum := <-sum; err == nil {
		_, err = w.Write(checksum)
	}
	return err
}

// bufferQueue passes a copy of each write to another goroutine, which returns the buffer through free.
type bufferQueue struct{ full, free chan []byte }

// Write implements io.Writer.
func (q bufferQueue) Write(b []byte) (int, error) {
	q.full <- append((<-q.free)[:0], b...)
	return len(b), nil
}

// bufferSize is small enough for a buffer to stay in the processor's cache.
const bufferSize = 256 << 10
