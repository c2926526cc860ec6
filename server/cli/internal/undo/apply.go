package undo

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Reason says why [Plan.Apply] has not written a key.
type Reason string

// These are the values of [Reason].
const (
	Modified   Reason = "changed since the comparison"
	LeaseEnded Reason = "its lease has ended"
	TooLarge   Reason = "too large for a transaction"
)

// ApplyOptions configures [Plan.Apply]. All functions must be set.
type ApplyOptions struct {
	Begin    func(revision int64) // called with Result.Before, before the first write
	Progress func(written int64)
	Omitted  func(*Step, Reason) // called for each key that was to be written and is not
}

// Result describes what [Plan.Apply] did. It is valid even if Apply failed.
type Result struct {
	Before  int64 // a revision of the cluster just before the first write
	After   int64 // the revision after the last transaction
	Written int64 // number of keys that were created, changed or deleted
	Unknown bool  // the last transaction may have been applied too
}

const (
	// maxBatchBytes limits the total size of the keys and values in a multi-key transaction.
	maxBatchBytes = 256 << 10
	// retryTimeout is how long a transaction is retried while the cluster can't serve it.
	retryTimeout = 30 * time.Second
	// retryPause is the time between two attempts to send a transaction.
	retryPause = 100 * time.Millisecond
)

// applier holds the state of [Plan.Apply].
type applier struct {
	*Plan
	report ApplyOptions
	result Result
}

// Apply writes the planned keys in several transactions. It never overwrites a key that has changed since [Compare].
// After an error, call Compare again to plan the remaining keys.
func (p *Plan) Apply(ctx context.Context, opt ApplyOptions) (Result, error) {
	before, err := Revision(ctx, p.cluster, p.opt)
	if err != nil {
		return Result{}, err
	}
	a := &applier{Plan: p, report: opt, result: Result{Before: before}}
	opt.Begin(before)
	err = p.batches(func(steps []*Step) error { return a.write(ctx, steps) })
	return a.result, err
}

// batches groups the planned writes into transactions, and calls visit with each group in the order of writing.
func (p *Plan) batches(visit func([]*Step) error) error {
	var batch []*Step
	var size int
	passes := []effect{grows, removes, shrinks, grows}
	if p.deletesLast {
		passes = []effect{grows, grows, shrinks, removes}
	}
	for i, pass := range passes {
		keys, bytes := p.earlyKeys, p.earlyBytes // how much the puts of the first pass must still add
		err := p.Steps(func(s *Step) error {
			if s.Action == Skip || s.effect() != pass || p.DeletesOnly && pass != removes {
				return nil
			}
			early := pass == grows && (keys > 0 || bytes > 0)
			addedKeys, addedBytes := growth([]*Step{s}, nil)
			if keys, bytes = keys-addedKeys, bytes-addedBytes; early != (i == 0) {
				return nil
			}
			if len(batch) >= p.maxSteps || size+s.size() > p.maxBytes {
				if err := visit(batch); err != nil {
					return err
				}
				batch, size = nil, 0
			}
			batch, size = append(batch, s), size+s.size()
			return nil
		})
		if err == nil && i == 0 && len(batch) > 0 { // commit these puts before any delete, to test the quota
			batch, size, err = nil, 0, visit(batch)
		}
		if err != nil {
			return err
		}
	}
	return visit(batch)
}

// effect says how a planned write changes the space that its key uses.
type effect int

const (
	removes effect = iota
	shrinks
	grows // or keeps the size
)

func (s *Step) effect() effect {
	switch {
	case s.Action == Delete:
		return removes
	case len(s.Value) < s.CurrentSize:
		return shrinks
	}
	return grows
}

// size returns the bytes of keys and values that s adds to a transaction.
func (s *Step) size() int { return 3*len(s.Key) + len(s.Value) }

// write tries to apply the planned writes in one transaction. If the cluster refuses it, write drops the writes whose
// key has changed or whose lease has ended, or splits a transaction that is too large, and tries again.
func (a *applier) write(ctx context.Context, steps []*Step) error {
	for deadline := time.Now().Add(retryTimeout); len(steps) > 0; {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		resp, err := a.cluster.KV.Txn(ctx, transaction(steps))
		a.result.After = max(a.result.After, resp.GetHeader().GetRevision())
		unknown := cmdline.ExitCodeOf(err) == cmdline.ExitUnknown
		switch {
		case err == nil && resp.GetSucceeded():
			a.result.Written += int64(len(steps))
			steps = nil
		case err == nil:
			steps, err = a.omitModified(ctx, steps, resp)
		case errors.Is(err, rpctypes.ErrGRPCLeaseNotFound):
			steps, err = a.omitEndedLeases(ctx, steps, err)
		case isTooLarge(err):
			return a.split(ctx, steps, err)
		case unknown, client.Temporary(err), errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests):
			// Retry even if the transaction may have been applied. It can't be applied twice, because it compares the
			// keys' mod revisions, which the first attempt would have changed.
			if a.result.Unknown = a.result.Unknown || unknown; time.Now().Before(deadline) {
				err = wait.Sleep(ctx, retryPause)
			}
		}
		if err != nil {
			return err
		}
	}
	a.result.Unknown = false
	a.report.Progress(a.result.Written)
	return nil
}

// transaction returns a Txn that applies the planned writes if none of their keys has changed, and otherwise reads the
// keys' mod revisions. A Txn for a single key omits that read, to leave room for a large value.
func transaction(steps []*Step) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for _, s := range steps {
		txn.Compare = append(txn.Compare, &pb.Compare{
			Key:         s.Key,
			Target:      pb.Compare_MOD,
			Result:      pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: s.ModRevision},
		})
		write := &pb.RequestOp{}
		if s.Action == Delete {
			write.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: s.Key}}
		} else {
			write.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: s.Key, Value: s.Value, Lease: s.Lease}}
		}
		txn.Success = append(txn.Success, write)
		if len(steps) > 1 {
			read := &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: s.Key, KeysOnly: true}}
			txn.Failure = append(txn.Failure, &pb.RequestOp{Request: read})
		}
	}
	return txn
}

// omitModified handles a transaction that failed its mod revision comparisons. It drops the steps whose keys have
// changed, and returns the rest.
func (a *applier) omitModified(ctx context.Context, steps []*Step, resp *pb.TxnResponse) (rest []*Step, _ error) {
	reads := resp.GetResponses()
	for i, s := range steps {
		if i < len(reads) && firstKey(reads[i].GetResponseRange()).GetModRevision() == s.ModRevision {
			rest = append(rest, s)
			continue
		}
		if a.result.Unknown { // an earlier attempt of this transaction may have changed the key
			current, err := a.cluster.KV.Range(ctx, &pb.RangeRequest{Key: s.Key})
			if err != nil {
				return nil, err
			}
			if s.isDone(firstKey(current)) {
				a.result.Written++
				continue
			}
		}
		a.report.Omitted(s, Modified)
	}
	return rest, nil
}

// firstKey returns the first key of a response, or nil.
func firstKey(resp *pb.RangeResponse) *mvccpb.KeyValue { return cmp.Or(resp.GetKvs()...) }

// omitEndedLeases rechecks the leases of a refused transaction, and returns the steps that are still possible. If all
// the leases still exist, they were not the cause, so it returns the original error.
func (a *applier) omitEndedLeases(ctx context.Context, steps []*Step, refusal error) (rest []*Step, _ error) {
	clear(a.leases)
	for _, s := range steps {
		lease := s.Lease
		skip, err := a.checkLease(ctx, s)
		if err != nil {
			return nil, err
		}
		if skip || s.Lease != lease {
			refusal = nil
		}
		if skip {
			a.report.Omitted(s, LeaseEnded)
		} else {
			rest = append(rest, s)
		}
	}
	return rest, refusal
}

// isTooLarge reports whether the cluster has refused a transaction for its size or its number of operations.
func isTooLarge(err error) bool {
	switch {
	case errors.Is(err, rpctypes.ErrGRPCTooManyOps), errors.Is(err, rpctypes.ErrGRPCRequestTooLarge):
		return true
	case errors.Is(err, rpctypes.ErrGRPCNoSpace), errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests), kv.IsQuotaExceeded(err):
		return false
	}
	return status.Code(err) == codes.ResourceExhausted // gRPC's own limit for a message
}

// split halves an oversized transaction and retries each half. It also lowers the size limit for later transactions.
func (a *applier) split(ctx context.Context, steps []*Step, refusal error) error {
	if len(steps) == 1 {
		a.report.Omitted(steps[0], TooLarge)
		return nil
	}
	half, size := len(steps)/2, 0
	for _, s := range steps {
		size += s.size()
	}
	if errors.Is(refusal, rpctypes.ErrGRPCTooManyOps) {
		a.maxSteps = min(a.maxSteps, half)
	} else {
		a.maxBytes = min(a.maxBytes, size/2)
	}
	if err := a.write(ctx, steps[:half]); err != nil {
		return err
	}
	return a.write(ctx, steps[half:])
}
