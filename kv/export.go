package kv

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// Export is a reader of a snapshot file in etcd's format. It lacks the SHA-256 of its content: append that to the file
// to restore it for etcd or muster's server.
type Export struct {
	Size     int64 // in bytes
	Revision int64 // of the last write in the file

	reader io.ReadCloser
}

// Read implements [io.Reader].
func (e *Export) Read(b []byte) (int, error) { return e.reader.Read(b) }

// Close ends the export, and deletes its temporary files.
func (e *Export) Close() error { return e.reader.Close() }

// Export copies everything that was applied before the call, without blocking writes. From time to time it calls
// progress, which may be nil, with a percentage. The caller must close the result, and ctx must stay valid until then.
//
// The result keeps up to a few times the store's size on disk until it is closed. A program that sends it to a client
// should therefore give up if the client stops reading.
func (s *Store) Export(ctx context.Context, progress func(percent int)) (*Export, error) {
	e, err := s.store.Export(ctx, etcdsnap.Note{}, progress)
	if err != nil {
		return nil, err
	}
	return &Export{Size: e.Size, Revision: e.Revision, reader: e}, nil
}

// Import converts a snapshot file in etcd's format to the files of a store in the empty directory dir, for
// [PrepareFounding]. It does not verify the file's SHA-256. From time to time it calls progress, which may be nil, with
// a percentage.
//
// If dir has less free space than the size of the file, Import writes nothing and returns an error that wraps ENOSPC.
func Import(ctx context.Context, file, dir string, progress func(percent int)) error {
	return kv.Import(ctx, file, dir, false, progress)
}

// FoundingOptions say how [PrepareFounding] changes the revisions. With the zero value, they stay the same.
type FoundingOptions struct {
	// BumpRevision is added to the current revision. If it is at least the number of writes since the export, no
	// revision that a client has seen is reused for different data.
	BumpRevision int64
	// MarkCompacted removes all history. A watch from an earlier revision then ends with WatchBatch.Compacted.
	MarkCompacted bool
}

// PrepareFounding turns the files that [Import] has written to dir into the initial state of a new cluster. It returns
// the index for muster.ImportedState. fs is a file system of Pebble, or nil for the operating system's.
func PrepareFounding(fs vfs.FS, dir string, opt FoundingOptions) (index uint64, err error) {
	return kv.PrepareFounding(fs, dir, kv.FoundingOptions{BumpRevision: opt.BumpRevision, MarkCompacted: opt.MarkCompacted})
}
