package kv

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// branch is the branch of a transaction that its compares selected, along with the selected branches of nested
// transactions. All compares are evaluated before any operation runs.
type branch struct {
	succeeded bool
	ops       []*pb.RequestOp
	nested    []branch // one for each nested transaction in ops, in the same order
}

func chooseBranch(ctx context.Context, v *engine.View, t *pb.TxnRequest) (branch, error) {
	b := branch{succeeded: true, ops: t.GetSuccess()}
	for _, c := range t.GetCompare() {
		holds, err := compare(ctx, v, c)
		if err != nil {
			return branch{}, err
		}
		if !holds {
			b.succeeded, b.ops = false, t.GetFailure()
			break
		}
	}
	for _, op := range b.ops {
		if t := op.GetRequestTxn(); t != nil {
			n, err := chooseBranch(ctx, v, t)
			if err != nil {
				return branch{}, err
			}
			b.nested = append(b.nested, n)
		}
	}
	return b, nil
}

// compare reports whether every key in the span of c satisfies c. An empty range is
// treated like a key whose revisions, version and lease are all 0; as in etcd, comparing
// the value of a missing key is always false.
func compare(ctx context.Context, v *engine.View, c *pb.Compare) (holds bool, err error) {
	found := false
	span, detail := keyrange.Of(c.GetKey(), c.GetRangeEnd()), mvcc.Detail(c.GetTarget() == pb.Compare_VALUE)
	if span.Single && detail == mvcc.KeysOnly && v.Newest != nil {
		newest, exists, err := v.Newest(span.From)
		if !exists {
			newest = mvcc.Change{} // the revision of a tombstone does not count
		}
		return satisfies(&newest, c), err
	}
	err = v.Each(ctx, span, v.Rev, detail, func(it *mvcc.Change) (bool, error) {
		found, holds = true, satisfies(it, c)
		return holds, nil
	})
	if !found {
		holds = c.GetTarget() != pb.Compare_VALUE && satisfies(&mvcc.Change{}, c)
	}
	return holds, err
}

func satisfies(it *mvcc.Change, c *pb.Compare) bool {
	var order int
	switch c.GetTarget() {
	case pb.Compare_VALUE:
		order = bytes.Compare(it.Value, c.GetValue())
	case pb.Compare_CREATE:
		order = cmp.Compare(it.Create, c.GetCreateRevision())
	case pb.Compare_MOD:
		order = cmp.Compare(it.Main, c.GetModRevision())
	case pb.Compare_VERSION:
		order = cmp.Compare(it.Version, c.GetVersion())
	case pb.Compare_LEASE:
		order = cmp.Compare(it.Lease, c.GetLease())
	}
	switch c.GetResult() {
	case pb.Compare_EQUAL:
		return order == 0
	case pb.Compare_NOT_EQUAL:
		return order != 0
	case pb.Compare_GREATER:
		return order > 0
	case pb.Compare_LESS:
		return order < 0
	}
	return true // unknown operator: true, as in etcd
}

// operations returns the branch's operations in execution order, with nested transactions flattened.
func (b branch) operations() []*pb.RequestOp {
	if len(b.nested) == 0 {
		return b.ops
	}
	var all []*pb.RequestOp
	nested := b.nested
	for _, op := range b.ops {
		if op.GetRequestTxn() == nil {
			all = append(all, op)
			continue
		}
		all = append(all, nested[0].operations()...)
		nested = nested[1:]
	}
	return all
}

// respond builds the transaction's response. It calls execute with each operation and the
// ResponseOp to fill in. As in etcd, only the outermost response has a revision in its
// header; the caller sets it.
func (b branch) respond(execute func(*pb.RequestOp, *pb.ResponseOp) error) (*pb.TxnResponse, error) {
	resp := &pb.TxnResponse{
		Header:    &pb.ResponseHeader{},
		Succeeded: b.succeeded,
		Responses: make([]*pb.ResponseOp, len(b.ops)),
	}
	parts := make([]pb.ResponseOp, len(b.ops))
	nested := b.nested
	for i, op := range b.ops {
		resp.Responses[i] = &parts[i]
		if op.GetRequestTxn() == nil {
			if err := execute(op, &parts[i]); err != nil {
				return nil, err
			}
			continue
		}
		r, err := nested[0].respond(execute)
		if err != nil {
			return nil, err
		}
		parts[i].Response, nested = &pb.ResponseOp_ResponseTxn{ResponseTxn: r}, nested[1:]
	}
	return resp, nil
}

// runTxn executes a transaction: it evaluates all compares, validates the chosen
// branch, then executes the operations of that branch in order. All changes have
// the same main revision.
func (a *applier) runTxn(t *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := a.prefetchTxn(t); err != nil {
		return nil, err
	}
	b, err := chooseBranch(context.Background(), &a.View, t)
	if err != nil {
		return nil, err
	}
	ops := b.operations()
	if err := a.checkOperations(ops); err != nil {
		return nil, err
	}
	if err := a.checkTxnQuotas(ops); err != nil {
		return nil, err
	}
	a.store.counters.addTxn(b)
	if !a.wanted {
		var ignored pb.ResponseOp
		for _, op := range ops {
			if err := a.runOperation(op, &ignored); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}
	resp, err := b.respond(a.runOperation)
	if err != nil {
		return nil, err
	}
	resp.Header.Revision = a.Rev
	return resp, nil
}

// checkOperations returns an error if an operation of a transaction would fail: because
// of an unreadable revision, a missing lease or key, or too large a response. It runs
// before any operation is executed.
func (a *applier) checkOperations(ops []*pb.RequestOp) error {
	for _, op := range ops {
		if r := op.GetRequestRange(); r != nil {
			if err := a.CheckRevision(r.GetRevision()); err != nil {
				return err
			}
		}
		if p := op.GetRequestPut(); p != nil {
			if err := a.checkLease(p.GetLease()); err != nil {
				return err
			}
			if !refersToPrevious(p) {
				continue
			}
			if _, exists, err := a.latest(p.GetKey(), false); err != nil || !exists {
				return cmp.Or(err, ErrKeyNotFound)
			}
		}
	}
	if err := checkDeletedBefore(ops); err != nil {
		return err
	}
	return a.checkPreviousSize(ops)
}

func refersToPrevious(p *pb.PutRequest) bool { return p.GetIgnoreValue() || p.GetIgnoreLease() }

// checkDeletedBefore returns [ErrKeyNotFound] if ops delete a key, and later put it with ignore_value or ignore_lease.
// Such a transaction can pass validation (see checkWrites), and makes etcd panic. checkDeletedBefore assumes that the
// keys of these puts exist when the transaction starts.
func checkDeletedBefore(ops []*pb.RequestOp) error {
	var keys [][]byte // of the puts that refer to the previous version, sorted
	for _, op := range ops {
		if p := op.GetRequestPut(); refersToPrevious(p) {
			keys = append(keys, p.GetKey())
		}
	}
	if len(keys) == 0 {
		return nil
	}
	slices.SortFunc(keys, bytes.Compare)
	deleted := make([]bool, len(keys)) // the last write of the key so far is a delete
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			span := keyrange.Of(d.GetKey(), d.GetRangeEnd())
			for i, _ := slices.BinarySearchFunc(keys, span.From, bytes.Compare); i < len(keys) && span.Contains(keys[i]); i++ {
				deleted[i] = true
			}
		}
		p := op.GetRequestPut()
		if i, found := slices.BinarySearchFunc(keys, p.GetKey(), bytes.Compare); p != nil && found {
			if deleted[i] && refersToPrevious(p) {
				return ErrKeyNotFound
			}
			deleted[i] = false
		}
	}
	return nil
}

// checkPreviousSize returns an error if the previous values requested with prev_kv would not fit in one response. All
// members run the check, so that they reach the same result. To spare puts an extra read, single-key operations are
// ignored unless there are more than limits.uncheckedKeys; the request size limit already bounds each value.
func (a *applier) checkPreviousSize(ops []*pb.RequestOp) error {
	var ranges, keys []keyrange.Span
	for _, op := range ops {
		if p := op.GetRequestPut(); p.GetPrevKv() {
			keys = append(keys, keyrange.Of(p.GetKey(), nil))
		}
		if d := op.GetRequestDeleteRange(); d.GetPrevKv() {
			if s := keyrange.Of(d.GetKey(), d.GetRangeEnd()); s.Single {
				keys = append(keys, s)
			} else {
				ranges = append(ranges, s)
			}
		}
	}
	if len(keys) > a.limits.uncheckedKeys {
		ranges = append(ranges, keys...)
	}
	left := a.limits.previousBytes
	for _, s := range ranges {
		err := a.Each(context.Background(), s, a.Rev, mvcc.KeysOnly, func(c *mvcc.Change) (bool, error) {
			if left -= int64(len(c.Key)+c.ValueLen()) + engine.KeyOverhead; left < 0 {
				return false, ErrPreviousTooLarge
			}
			return true, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// runOperation executes an operation that is not a transaction. Ranges change nothing, so
// they are skipped if no caller on this member waits for the response, or if the response will be dropped.
func (a *applier) runOperation(op *pb.RequestOp, resp *pb.ResponseOp) (err error) {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		a.store.counters.ranges.Add(1)
		if a.wanted && !a.Memory.Exceeded() {
			err = runRange(context.Background(), &a.View, o.RequestRange, resp)
		}
	case *pb.RequestOp_RequestPut:
		r := &pb.ResponseOp_ResponsePut{}
		r.ResponsePut, err = a.put(o.RequestPut)
		resp.Response = r
	case *pb.RequestOp_RequestDeleteRange:
		r := &pb.ResponseOp_ResponseDeleteRange{}
		r.ResponseDeleteRange, err = a.deleteRange(o.RequestDeleteRange)
		resp.Response = r
	}
	if err != nil {
		return err
	}
	return a.writeIfFull()
}

// readTxn executes a branch that contains only ranges. Once the response needs more than maxBytes, further ranges are
// not even measured.
func readTxn(ctx context.Context, v *engine.View, b branch, maxBytes int64) (*pb.TxnResponse, error) {
	return b.respond(func(op *pb.RequestOp, resp *pb.ResponseOp) error {
		r := op.GetRequestRange()
		if r == nil {
			return fmt.Errorf("kv: %T in a read-only transaction", op.GetRequest())
		}
		if err := v.CheckRevision(r.GetRevision()); err != nil || v.Memory.Exceeded() && v.Memory.Needed > maxBytes {
			return err
		}
		return runRange(ctx, v, r, resp)
	})
}

func runRange(ctx context.Context, v *engine.View, r *pb.RangeRequest, resp *pb.ResponseOp) (err error) {
	out := &pb.ResponseOp_ResponseRange{}
	out.ResponseRange, err = v.Range(ctx, r)
	resp.Response = out
	return err
}
