package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/server/internal/clientport/telemetry"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/statemachine"
)

// instrumentedNode wraps a node to record metrics and traces of proposals and reads, and to extend Why with what the
// server's background services, such as backups, are waiting for.
type instrumentedNode struct {
	member
	metrics  *telemetry.Metrics
	tracer   *telemetry.Tracer // may be nil
	services *service.Member
}

// Why returns what the node and the server's background services wait for.
func (n instrumentedNode) Why() []event.Reason {
	own := n.member.Why()
	if diagnose.Halted(own) {
		return own
	}
	if i := slices.IndexFunc(own, func(r event.Reason) bool { return r.Code == reasoncode.WitnessAhead }); i >= 0 {
		revision, _ := n.services.Store.Revision()
		own = slices.Clone(own)
		own[i].Text += fmt.Sprintf("; it has all writes at least up to revision %d", revision)
	}
	return slices.Concat(own, n.services.Why())
}

// Ready is like [muster.Node.Ready], but after a restore it also waits for the jump of the revision.
// It succeeds on a member whose data differs, because that member's services must start; see [ignoreDifference].
func (n instrumentedNode) Ready(ctx context.Context) error {
	if err := n.member.Ready(ctx); err != nil && !errors.Is(err, muster.ErrStateDiffers) {
		return err
	}
	return n.services.AwaitJump(ctx)
}

// Propose passes the command to the node, and counts failed proposals in the metrics. While backups are on, it adds a
// timestamp to the command. The timestamp lies between the client's request and the response, so a point-in-time
// restore has every write that was acknowledged before that time, and none that was sent after it.
func (n instrumentedNode) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	return n.count(n.tracer.Propose(ctx, n.member, n.stamp(ctx, command)))
}

// Commit wraps [private.Node.Commit] with the same metrics and timestamps as Propose.
func (n instrumentedNode) Commit(ctx context.Context, commands ...[]byte) (uint64, error) {
	if j := n.services.Store.Journal(); j.State().On {
		now, stamped := n.services.StampTime(ctx).UnixNano(), make([][]byte, len(commands))
		for i, command := range commands {
			stamped[i] = j.Stamp(command, now)
		}
		commands = stamped
	}
	return n.count(n.member.Commit(ctx, commands...))
}

func (n instrumentedNode) stamp(ctx context.Context, command []byte) []byte {
	if j := n.services.Store.Journal(); j.State().On {
		return j.Stamp(command, n.services.StampTime(ctx).UnixNano())
	}
	return command
}

// count counts a failed proposal in the metrics, and returns its arguments.
func (n instrumentedNode) count[R any](result R, err error) (R, error) {
	if err != nil && !errors.Is(err, muster.ErrTooLarge) && !errors.Is(err, kv.ErrNoSpace) { // those are never proposed
		n.metrics.FailedProposals.Add(1)
	}
	return result, err
}

// ReadIndex gets a read index from the node, and records the duration and outcome in the
// metrics.
func (n instrumentedNode) ReadIndex(ctx context.Context) (uint64, error) {
	start := time.Now()
	i, err := ignoreDifference(n.tracer.ReadIndex(ctx, n.member))
	n.metrics.ReadIndex(time.Since(start), err)
	return i, err
}

// ReadAhead is like [private.Node.ReadAhead], but also succeeds on a member whose data differs.
func (n instrumentedNode) ReadAhead(ctx context.Context) (uint64, error) {
	return ignoreDifference(n.member.ReadAhead(ctx))
}

// ignoreDifference drops [muster.ErrStateDiffers] from the result of a read index. The node returns that error only
// after the wait has succeeded. A member whose data differs must still catch up to compare its data again, and to let
// an operator log in and replace it. [etcdapi.Server.WrongData] keeps its clients from the data.
func ignoreDifference(index uint64, err error) (uint64, error) {
	if errors.Is(err, muster.ErrStateDiffers) {
		return index, nil
	}
	return index, err
}

// instrumentedStore wraps the store to record metrics and traces of reads.
type instrumentedStore struct {
	*kv.Store
	metrics *telemetry.Metrics
	tracer  *telemetry.Tracer // may be nil
}

// RangeWithin implements etcdapi.Store. A read that only finds out how much memory it needs is not recorded.
func (s instrumentedStore) RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	if maxBytes <= 0 {
		return s.Store.RangeWithin(ctx, r, maxBytes)
	}
	start, end := time.Now(), s.tracer.ReadStore(ctx)
	resp, err := s.Store.RangeWithin(ctx, r, maxBytes)
	end(err)
	if _, again := errors.AsType[*kv.SizeError](err); !again {
		s.metrics.Ranges.Observe(time.Since(start), err)
	}
	return resp, err
}

// ReadTxnWithin implements etcdapi.Store.
func (s instrumentedStore) ReadTxnWithin(ctx context.Context, r *pb.TxnRequest, maxBytes int64) (*pb.TxnResponse, error) {
	end := s.tracer.ReadStore(ctx)
	resp, err := s.Store.ReadTxnWithin(ctx, r, maxBytes)
	end(err)
	return resp, err
}

// RangeStream implements etcdapi.Store.
func (s instrumentedStore) RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error {
	end := s.tracer.ReadStore(ctx)
	err := s.Store.RangeStream(ctx, r, chunk, send)
	end(err)
	return err
}
