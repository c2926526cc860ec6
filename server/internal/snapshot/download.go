package snapshot

import (
	"bufio"
	"context"
	"io"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// ProgressKey is the gRPC metadata key by which a client of Maintenance.Snapshot asks muster
// for progress while it prepares the file. muster then first sends responses without a
// blob, in which remaining_bytes is the remaining percentage. etcd ignores the key.
const ProgressKey = "muster-snapshot-progress"

// Download saves a snapshot of a server to path, syncs and verifies it, and returns its size.
// It calls progress with the step "preparing" or "receiving". If the file does not fit on the
// disk, Download returns an error that wraps ENOSPC as soon as the size is known. After an
// error, the caller must remove the file.
func Download(
	ctx context.Context, conn grpc.ClientConnInterface, path string, progress func(step string, percent int),
) (size int64, err error) {
	return DownloadAs(ctx, conn, path, "", progress)
}

// DownloadAs is like [Download], but writes the format that the extension of name stands for:
// gzip, zstd, zip, tar, or tar with gzip or zstd. It returns the size of the file.
func DownloadAs(
	ctx context.Context, conn grpc.ClientConnInterface, path, name string, progress func(step string, percent int),
) (size int64, err error) {
	return writeFile(ctx, path, name, func(write func(io.Reader, int64) error) error {
		return receive(ctx, conn, progress, write)
	})
}

// writeFile writes a snapshot to path in the format of name, syncs and verifies the file, and returns its
// size. produce must call write once, with the plain snapshot and its size.
func writeFile(ctx context.Context, path, name string, produce func(write func(io.Reader, int64) error) error) (size int64, err error) {
	fs := fsys.FromContext(ctx)
	file, err := fsys.Private(fs).Create(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	err = produce(func(r io.Reader, size int64) error {
		p, w := packingOf(name), &fileWriter{fs: fs, dir: filepath.Dir(path), file: file}
		if !p.compresses() {
			if err := w.expect(size); err != nil {
				return err
			}
		}
		buffered := bufio.NewWriterSize(w, bufferSize)
		if err := p.write(buffered, r, size); err != nil {
			return err
		}
		return buffered.Flush()
	})
	if err == nil {
		err = file.Sync()
	}
	if err != nil {
		return 0, err
	}
	return verifyFile(ctx, fs, path)
}

// verifyFile verifies the snapshot at path, and returns the size of the file.
func verifyFile(ctx context.Context, fs fsys.FS, path string) (size int64, err error) {
	file, err := fs.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), Verify(ctx, file)
}

// Stream writes a snapshot of a server to w, verifies it on the way, and returns its size. It calls
// progress as [Download] does. After an error, what was written must not be used.
func Stream(
	ctx context.Context, conn grpc.ClientConnInterface, w io.Writer, progress func(step string, percent int),
) (size int64, err error) {
	err = receive(ctx, conn, progress, func(r io.Reader, _ int64) error {
		d, err := scan(ctx, io.TeeReader(r, w), false)
		if err == nil {
			size = d.size
		}
		return err
	})
	return size, err
}

// receive requests a snapshot, and calls use as soon as the server has announced its size.
func receive(ctx context.Context, conn grpc.ClientConnInterface, progress func(string, int), use func(io.Reader, int64) error) error {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, ProgressKey, "1"))
	defer cancel()
	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return err
	}
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			return etcdsnap.Damaged("the server has sent nothing")
		}
		if err != nil {
			return err
		}
		if len(m.Blob) > 0 {
			size := int64(len(m.Blob)) + int64(m.RemainingBytes) + ChecksumLen // remaining_bytes omits the checksum
			return use(&blobReader{stream: stream, blob: m.Blob, size: size, progress: progress}, size)
		}
		progress("preparing", 100-int(m.RemainingBytes))
	}
}

// blobReader reads the blobs in the responses of Maintenance.Snapshot.
type blobReader struct {
	stream     pb.Maintenance_SnapshotClient
	blob       []byte // received, and not read yet
	read, size int64
	progress   func(step string, percent int)
}

// Read implements io.Reader.
func (r *blobReader) Read(b []byte) (int, error) {
	for len(r.blob) == 0 {
		r.progress("receiving", int(100*r.read/max(r.size, r.read, 1)))
		m, err := r.stream.Recv()
		if err != nil {
			return 0, err
		}
		r.blob = m.Blob
	}
	n := copy(b, r.blob)
	r.blob, r.read = r.blob[n:], r.read+int64(n)
	return n, nil
}
