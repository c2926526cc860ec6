package snapshot

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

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
	file, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_RDWR, 0o600)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, ProgressKey, "1"))
	defer cancel()
	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return 0, err
	}
	for w := (&syncingWriter{file: file}); ; {
		m, err := stream.Recv()
		if err == io.EOF {
			return size, cmp.Or(file.Sync(), withName(file, Verify(ctx, io.NewSectionReader(file, 0, size))))
		}
		remaining := int64(m.GetRemainingBytes())
		switch {
		case err != nil:
		case size == 0 && len(m.Blob) == 0:
			progress("preparing", 100-int(remaining))
			continue
		case size == 0:
			err = fsys.CheckSpace(filepath.Dir(path), int64(len(m.Blob))+remaining)
		}
		if err == nil {
			_, err = w.Write(m.Blob)
		}
		if err != nil {
			return size, err
		}
		size += int64(len(m.Blob))
		progress("receiving", int(100*size/max(size+remaining, 1)))
	}
}

// syncingWriter syncs its file after every 32 MiB. Otherwise gigabytes of unwritten pages could
// delay the syncs of a Raft log on the same disk.
type syncingWriter struct {
	file     *os.File
	unsynced int
}

func (w *syncingWriter) Write(b []byte) (int, error) {
	n, err := w.file.Write(b)
	if w.unsynced += n; err == nil && w.unsynced >= 32<<20 {
		w.unsynced, err = 0, w.file.Sync()
	}
	return n, err
}
