package etcdapi

import (
	"bytes"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/service/top"
)

// This file adds a request's keys, operations and bytes to the per-client statistics of `muster top`. Request types
// that are not handled here still count as calls; see counting.go.

// addRequest adds a request's operations and sizes to the usage statistics in e. resp may be nil.
func addRequest(e *top.Entry, req, resp any, took time.Duration) {
	switch req := req.(type) {
	case *pb.RangeRequest, *pb.PutRequest, *pb.DeleteRangeRequest:
		addOperation(e, req, resp)
	case *pb.TxnRequest:
		if addOperation(e, req, resp); e.Amounts[top.Writes]+e.Amounts[top.Reads] == 0 { // it has only compared keys
			e.Amounts[top.Reads] = 1
			e.SetKey(keyOf(req), false)
		}
	case *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		e.Amounts[top.Writes] = 1
	case *pb.CompactionRequest:
		e.Amounts[top.Writes] = 1
		addDuration(e, took)
	case *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest:
		e.Amounts[top.Reads] = 1
	case *pb.HashRequest, *pb.HashKVRequest, *pb.DefragmentRequest, *pb.SnapshotRequest:
		addDuration(e, took)
	case interface{ GetName() []byte }: // a lock or an election
		e.SetKey(req.GetName(), false)
	}
}

// addDuration adds a call's duration to the work time in the usage statistics e. It adds at most a second, because the
// rest of a longer call belongs to earlier sampling intervals.
func addDuration(e *top.Entry, took time.Duration) {
	if e.Amounts[top.Refusals] == 0 {
		e.Amounts[top.ReadTime] += float64(min(took, time.Second))
	}
}

// addOperation adds a range, put, delete or transaction to the usage statistics in e. The first operation sets e.Key.
// result is nil if the operation has not run.
func addOperation(e *top.Entry, op, result any) {
	var key, end []byte
	switch op := op.(type) {
	case *pb.RangeRequest:
		e.Amounts[top.Reads]++
		key, end = op.GetKey(), op.GetRangeEnd()
	case *pb.PutRequest:
		e.Amounts[top.Writes]++
		e.Amounts[top.Bytes] += float64(len(op.GetValue()))
		if key = op.GetKey(); result != nil {
			e.Amounts[top.History] += float64(len(key) + len(op.GetValue()))
		}
	case *pb.DeleteRangeRequest:
		e.Amounts[top.Writes]++
		key, end = op.GetKey(), op.GetRangeEnd()
		deleted, _ := result.(*pb.DeleteRangeResponse)
		e.Amounts[top.History] += float64(deleted.GetDeleted()) * float64(len(key))
	case *pb.TxnRequest:
		txn, _ := result.(*pb.TxnResponse)
		addTxn(e, op, txn)
		return
	}
	e.Amounts[top.Bytes] += float64(len(key))
	if e.Key == "" && !e.Range {
		e.SetKey(recordedKey(key, end))
	}
}

// recordedKey converts a request's key range to the Key and Range fields of a [top.Action].
func recordedKey(key, end []byte) (_ []byte, isRange bool) {
	if len(end) == 0 {
		return key, false
	}
	if string(key) == "\x00" { // all keys
		return nil, true
	}
	return prefixOf(key, end), true
}

// addTxn adds a transaction to the usage statistics in e. It counts the writes of both branches, because the log stores
// both, but only the reads that have run.
func addTxn(e *top.Entry, t *pb.TxnRequest, result *pb.TxnResponse) {
	for _, c := range t.GetCompare() {
		e.Amounts[top.Bytes] += float64(len(c.GetValue()))
	}
	add := func(ops []*pb.RequestOp, ran bool) {
		for i, op := range ops {
			if ran && i < len(result.GetResponses()) {
				addOperation(e, requestOf(op), resultOf(result.GetResponses()[i]))
			} else if ran || op.GetRequestRange() == nil {
				addOperation(e, requestOf(op), nil)
			}
		}
	}
	succeeded := result == nil || result.GetSucceeded()
	add(t.GetSuccess(), succeeded)
	add(t.GetFailure(), !succeeded)
}

// resultOf returns the response to an operation of a transaction, or nil.
func resultOf(op *pb.ResponseOp) any {
	switch o := op.GetResponse().(type) {
	case *pb.ResponseOp_ResponseRange:
		return o.ResponseRange
	case *pb.ResponseOp_ResponsePut:
		return o.ResponsePut
	case *pb.ResponseOp_ResponseDeleteRange:
		return o.ResponseDeleteRange
	case *pb.ResponseOp_ResponseTxn:
		return o.ResponseTxn
	}
	return nil
}

// responseBytes returns the size of the keys and values in a response.
func responseBytes(resp any) (n int) {
	switch r := resp.(type) {
	case *pb.RangeResponse:
		return keyValueBytes(r.GetKvs()...)
	case *pb.PutResponse:
		return keyValueBytes(r.GetPrevKv())
	case *pb.DeleteRangeResponse:
		return keyValueBytes(r.GetPrevKvs()...)
	case *pb.TxnResponse:
		for _, op := range r.GetResponses() {
			n += responseBytes(resultOf(op))
		}
	case *pb.LeaseTimeToLiveResponse:
		for _, key := range r.GetKeys() {
			n += len(key)
		}
	case *pb.LeaseLeasesResponse:
		return len(r.GetLeases()) * listedLeaseBytes
	case *pb.SnapshotResponse:
		return len(r.GetBlob())
	}
	return n
}

func keyValueBytes(list ...*mvccpb.KeyValue) (n int) {
	for _, x := range list {
		n += len(x.GetKey()) + len(x.GetValue())
	}
	return n
}

// record adds a batch of watch events to the client's usage statistics. It samples one random event, so that the cost
// doesn't depend on the size of the batch.
func (ws *watchStream) record(b *kv.WatchBatch) {
	if len(b.Events) == 0 {
		return
	}
	event, sent := b.Events[rand.IntN(len(b.Events))], float64(len(b.IDs)*len(b.Events))
	e := ws.scan.entry()
	e.SetKey(event.GetKv().GetKey(), !bytes.Equal(b.Events[0].GetKv().GetKey(), b.Events[len(b.Events)-1].GetKv().GetKey()))
	e.Amounts[top.WatchEvents], e.Amounts[top.Bytes] = sent, sent*float64(keyValueBytes(event.GetKv(), event.GetPrevKv()))
	ws.recorder.Record(&e, 0)
}

// entry returns the resources that the call has used since entry was last called, for `muster top`.
func (c *call) entry() top.Entry {
	e := c.counted.entry(c.user)
	e.Amounts[top.ReadTime], e.Amounts[top.Waited] = float64(c.readTime), float64(c.Waited)
	e.Amounts[top.Bytes], e.Amounts[top.History] = float64(c.sentBytes), float64(c.rewrittenBytes)
	c.readTime, c.Waited, c.sentBytes, c.rewrittenBytes = 0, 0, 0, 0
	return e
}

// recordScan records the resources that an unfinished call has used, so that `muster top` shows a long scan while it
// runs. Usage is recorded under the request's key range; a watch stream uses the range of its first watch.
func (c *call) recordScan() {
	e, req := c.entry(), c.req
	if t, ok := req.(*pb.TxnRequest); ok {
		req = firstRange(t)
	}
	if keys, ok := req.(keyRange); ok {
		e.SetKey(recordedKey(keys.GetKey(), keys.GetRangeEnd()))
	}
	c.server.recorder.Record(&e, 0)
}
