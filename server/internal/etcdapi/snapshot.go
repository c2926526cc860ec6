package etcdapi

import (
	"bytes"
	"context"
	"crypto/sha256"
	"hash"
	"io"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/etcd/etcdsnap"
	"github.com/musterhq/muster/internal/storage/diskio"
)

const (
	snapshotChunk = 64 << 10 // maximum bytes in one message
	// maxSnapshots limits the snapshots that are sent at the same time. Each keeps
	// a copy of the store on disk.
	maxSnapshots = 4
	// defaultSnapshotTimeout is how long a client may take to receive one message.
	defaultSnapshotTimeout = 5 * time.Minute
)

// newSnapshotLimit returns the rate limit that all snapshots share, or nil.
func newSnapshotLimit(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(bytesPerSecond), max(snapshotChunk, int(bytesPerSecond/4)))
}

// Snapshot implements etcd's Maintenance.Snapshot. It sends the state of this
// member at the time of the request, as a database of etcd, followed by
// its SHA-256.
func (s *maintenanceService) Snapshot(_ *pb.SnapshotRequest, out grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	if s.cfg.CheckData != nil {
		if err := s.cfg.CheckData(); err != nil {
			return status.Errorf(codes.FailedPrecondition, "muster: %v; take the snapshot from another member", err)
		}
	}
	select {
	case s.snapshots <- struct{}{}:
	default:
		return status.Errorf(codes.ResourceExhausted, "muster: %d snapshots are being sent by this member already: try again when one is done, or ask another member", maxSnapshots)
	}
	timeout := s.snapshotTimeout
	w := &snapshotWriter{ctx: out.Context(), out: out, sum: sha256.New(), limit: s.snapshotLimit, timeout: timeout, timer: time.NewTimer(timeout)}
	w.timer.Stop() // it runs while a message is sent
	done := make(chan error, 1)
	go func() { // ends with the stream, which gRPC ends when this method returns
		defer func() { <-s.snapshots }()
		done <- s.sendSnapshot(w)
	}()
	select {
	case err := <-done:
		return s.toGRPC(err)
	case <-w.timer.C:
		return status.Errorf(codes.DeadlineExceeded, "muster: the snapshot was aborted, because its client has received nothing for %s", timeout)
	}
}

func (s *maintenanceService) sendSnapshot(w *snapshotWriter) error {
	file, err := s.cfg.Store.Export(w.ctx, w.progress())
	if diskio.IsFull(err) {
		return status.Errorf(codes.ResourceExhausted, "muster: the member can't prepare a snapshot: %v; free some space, or start it with --snapshot-temp-dir", err)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	w.left = file.Size
	if _, err := io.CopyBuffer(w, file, make([]byte, snapshotChunk)); err != nil {
		return err
	}
	return w.send(&pb.SnapshotResponse{Blob: w.sum.Sum(nil), Version: storageVersion})
}

// snapshotWriter sends everything that is written to it to the client.
type snapshotWriter struct {
	ctx     context.Context
	out     grpc.ServerStreamingServer[pb.SnapshotResponse]
	sum     hash.Hash
	left    int64 // bytes that are not sent yet
	limit   *rate.Limiter
	timeout time.Duration
	timer   *time.Timer
}

func (w *snapshotWriter) send(m *pb.SnapshotResponse) error {
	w.timer.Reset(w.timeout)
	defer w.timer.Stop()
	return w.out.Send(m)
}

// progress returns a function that reports how much of the snapshot is prepared, if the
// client has asked for that.
func (w *snapshotWriter) progress() func(percent int) {
	wanted, last := len(metadata.ValueFromIncomingContext(w.ctx, etcdsnap.ProgressKey)) > 0, 0
	return func(percent int) {
		if wanted && percent > last && percent < 100 {
			last = percent
			_ = w.send(&pb.SnapshotResponse{RemainingBytes: uint64(100 - percent)}) // after an error, w.ctx ends
		}
	}
}

// Write implements [io.Writer].
func (w *snapshotWriter) Write(b []byte) (n int, err error) {
	for chunk := range slices.Chunk(b, snapshotChunk) {
		if w.limit != nil {
			if err := w.limit.WaitN(w.ctx, len(chunk)); err != nil {
				return n, err
			}
		}
		w.sum.Write(chunk)
		w.left -= int64(len(chunk))
		// gRPC may keep a message, but the caller reuses b.
		if err := w.send(&pb.SnapshotResponse{RemainingBytes: uint64(w.left), Blob: bytes.Clone(chunk), Version: storageVersion}); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}
