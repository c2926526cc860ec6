package etcdsnap

import (
	"context"
	"errors"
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

// Download saves a snapshot of a server to path, syncs it, and returns its size. It does
// not verify the file. It calls progress with the step "preparing" or "receiving". If the
// file does not fit on the disk, Download returns an error that wraps ENOSPC as soon as
// the size is known.
func Download(ctx context.Context, conn grpc.ClientConnInterface, path string, progress func(step string, percent int)) (size int64, err error) {
	out, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() {
		if cerr := out.Close(); cerr != nil {
			err = errors.Join(err, cerr)
		}
	}()
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, ProgressKey, "1"))
	defer cancel()
	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return 0, err
	}
	for synced := int64(0); ; {
		m, err := stream.Recv()
		if err == io.EOF {
			return size, out.Sync()
		}
		if err != nil {
			return size, err
		}
		remaining := int64(m.RemainingBytes)
		switch {
		case size == 0 && len(m.Blob) == 0:
			progress("preparing", 100-int(remaining))
			continue
		case size == 0:
			err = fsys.CheckSpace(filepath.Dir(path), int64(len(m.Blob))+remaining)
		case size-synced >= runBytes:
			synced, err = size, out.Sync() // see Writer.Finish
		}
		if err == nil {
			_, err = out.Write(m.Blob)
		}
		if err != nil {
			return size, err
		}
		size += int64(len(m.Blob))
		progress("receiving", int(100*size/max(size+remaining, 1)))
	}
}
