package etcdapi

import (
	"encoding/json"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

const (
	// snapshotChunk is the most snapshot data in one message, in bytes. It keeps the message below 32 KiB. For each
	// larger message, gRPC would take and zero a 1 MiB buffer, in both the server and the client.
	snapshotChunk = 32<<10 - 128
	// maxSnapshots limits the snapshots that are sent at the same time. Each keeps
	// a copy of the store on disk.
	maxSnapshots = 4
	// defaultSnapshotTimeout is how long a client may take to receive one message.
	defaultSnapshotTimeout = 5 * time.Minute
	// noSpaceSpeedup is the factor by which the NOSPACE alarm shortens the snapshot send timeout. A snapshot in transit
	// keeps compacted history from being freed.
	noSpaceSpeedup = 10
)

// newSnapshotLimit returns the rate limit that all snapshots share, or nil.
func newSnapshotLimit(bytesPerSecond int64) *rate.Limiter {
	if bytesPerSecond <= 0 {
		return nil
	}
	return rate.NewLimiter(rate.Limit(bytesPerSecond), max(snapshotChunk, int(bytesPerSecond/4)))
}

// Snapshot implements etcd's Maintenance.Snapshot. It sends this member's current state as an etcd database, followed
// by its SHA-256. muster's own client can also request another format ([snapshot.FormatKey]) and progress reports
// ([snapshot.ProgressKey]).
//
// As in etcd, the call needs no quorum. The file records any doubt, and muster's client also gets it before the data.
func (s *maintenanceService) Snapshot(_ *pb.SnapshotRequest, out grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	isSet := func(key string) bool { return len(metadata.ValueFromIncomingContext(out.Context(), key)) > 0 }
	if !isSet(snapshot.AllowDoubtKey) {
		if err := s.cfg.Member.CheckData(); err != nil {
			return status.Errorf(codes.FailedPrecondition, "muster: %v; take the snapshot from another member, "+
				"or with `muster snapshot save --allow-doubtful`", err)
		}
	}
	select {
	case s.snapshots <- struct{}{}:
	default:
		return status.Errorf(codes.ResourceExhausted,
			"muster: %d snapshots are being sent by this member already: try again when one is done, or ask another member", maxSnapshots)
	}
	w := &snapshotWriter{out: out, limit: s.snapshotLimit}
	format := snapshot.Format(strings.Join(metadata.ValueFromIncomingContext(out.Context(), snapshot.FormatKey), ","))
	done := make(chan error, 1)
	go func() { // ends with the stream, which gRPC ends when this method returns
		defer func() { <-s.snapshots }()
		opt := snapshot.SaveOptions{Format: format, NoChecksum: format != snapshot.Etcd}
		opt.Prepared = func(size, _ int64) { w.left = size }
		opt.Note = s.cfg.Member.SnapshotNote(out.Context())
		if isSet(snapshot.ProgressKey) {
			doubt, _ := json.Marshal(opt.Note.Doubt) // strings can always be encoded
			// SetHeader fails only if the stream has ended.
			_ = out.SetHeader(metadata.Pairs(snapshot.DoubtKey, string(doubt)))
			opt.Progress = w.sendProgress
			opt.Prepared = func(size, revision int64) { w.left, w.header = size, s.headerAt(revision) }
			_ = w.send(&pb.SnapshotResponse{RemainingBytes: 100, Version: string(format)}) // an error ends the context
		}
		done <- snapshot.Save(out.Context(), w, s.cfg.Store, opt)
	}()
	tick := time.NewTicker(s.snapshotTimeout / noSpaceSpeedup / 4)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			if fsys.IsFull(err) && format != snapshot.Etcd {
				return status.Errorf(codes.ResourceExhausted,
					"muster: the member can't prepare a native snapshot: %v; free some space, or use etcd's format", err)
			}
			if fsys.IsFull(err) {
				return status.Error(codes.ResourceExhausted, wording.Sprintf(
					"muster: the member can't prepare a snapshot: %v; free some space, or start it with {--snapshot-temp-dir}", err))
			}
			return s.toGRPC(err)
		case <-tick.C:
		}
		timeout := s.snapshotTimeout
		if s.isOutOfSpace() {
			timeout /= noSpaceSpeedup
		}
		if since := w.sending.Load(); since != nil && time.Since(*since) >= timeout {
			return status.Errorf(codes.DeadlineExceeded,
				"muster: the snapshot was aborted, because its client has received nothing for %s", timeout)
		}
	}
}

// snapshotWriter sends everything that is written to it to the client.
type snapshotWriter struct {
	out     grpc.ServerStreamingServer[pb.SnapshotResponse]
	left    int64              // bytes that are not sent yet
	percent int                // the progress that was sent last
	header  *pb.ResponseHeader // for the next message; may be nil
	limit   *rate.Limiter
	sending atomic.Pointer[time.Time] // since when a message is being sent; nil between messages
}

func (w *snapshotWriter) send(m *pb.SnapshotResponse) error {
	w.sending.Store(new(time.Now()))
	defer w.sending.Store(nil)
	m.Header, w.header = w.header, nil
	return w.out.Send(m)
}

// sendProgress tells the client how much of the snapshot is prepared.
func (w *snapshotWriter) sendProgress(percent int) {
	if percent > w.percent && percent < 100 {
		w.percent = percent
		_ = w.send(&pb.SnapshotResponse{RemainingBytes: uint64(100 - percent)}) // an error ends the stream's context
	}
}

// Write implements [io.Writer].
func (w *snapshotWriter) Write(b []byte) (n int, err error) {
	for chunk := range slices.Chunk(b, snapshotChunk) {
		if w.limit != nil {
			if err := w.limit.WaitN(w.out.Context(), len(chunk)); err != nil {
				return n, err
			}
		}
		w.left -= int64(len(chunk))
		remaining := uint64(max(0, w.left-snapshot.ChecksumLen)) // as in etcd, the checksum does not count
		// No copy is needed although the caller reuses b: Send encodes it at once, and no stats handler reads it.
		if err := w.send(&pb.SnapshotResponse{RemainingBytes: remaining, Blob: chunk, Version: storageVersion}); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}
