package etcdapi

import (
	"context"
	"math/rand/v2"
	"net"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/service/top"
)

// Activity returns the recorder of the server's requests and watch events, for `muster top`.
func (s *Server) Activity() *top.Recorder { return s.recorder }

// callActivity holds the data about a call that `muster top` needs when the call ends.
type callActivity struct {
	start    time.Time
	host     top.Host // read at the start, because the JSON gateway forgets a client that has given up
	streamed int      // bytes that a RangeStream has sent
}

func (s *Server) startActivity(ctx context.Context) callActivity {
	return callActivity{start: time.Now(), host: s.hostOf(ctx)}
}

// hostOf returns the host of the client of ctx. It doesn't allocate if the client uses gRPC over TCP.
func (s *Server) hostOf(ctx context.Context) top.Host {
	if p, ok := peer.FromContext(ctx); ok {
		switch addr := p.Addr.(type) {
		case *net.TCPAddr: // a Relay has no TCP connection
			return top.Host{IP: addr.AddrPort().Addr().Unmap()}
		case *net.UnixAddr:
			return top.Host{Name: "unix socket"}
		}
	}
	return top.Host{Name: s.client(ctx).Host()}
}

// record records a call about keys or leases, even if it has failed. resp may be nil.
func (c *call) record(resp any) {
	r := top.Request{
		User:     c.user,
		Host:     c.activity.host,
		Start:    c.activity.start,
		Bytes:    c.activity.streamed + responseBytes(resp),
		ReadTime: c.readTime,
		Waited:   c.Waited,
	}
	switch req := c.req.(type) {
	case *pb.RangeRequest, *pb.PutRequest, *pb.DeleteRangeRequest:
		addOperation(&r, req, nil)
	case *pb.TxnRequest:
		result, _ := resp.(*pb.TxnResponse)
		addOperation(&r, req, result)
		if r.Writes+r.Reads == 0 { // it has only compared keys
			r.Reads, r.Key = 1, keyOf(req)
		}
	case *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest, *pb.CompactionRequest:
		r.Writes = 1
	case *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest:
		r.Reads = 1
	default:
		return
	}
	c.server.recorder.Record(&r)
}

// addOperation adds a range, put, delete or transaction to r. The first operation sets r.Key. For a transaction,
// result says which branch has run, and may be nil.
func addOperation(r *top.Request, op any, result *pb.TxnResponse) {
	var key, end []byte
	switch op := op.(type) {
	case *pb.RangeRequest:
		r.Reads++
		key, end = op.GetKey(), op.GetRangeEnd()
	case *pb.PutRequest:
		r.Writes++
		r.Bytes += len(op.GetValue())
		key = op.GetKey()
	case *pb.DeleteRangeRequest:
		r.Writes++
		key, end = op.GetKey(), op.GetRangeEnd()
	case *pb.TxnRequest:
		addTxn(r, op, result)
		return
	}
	r.Bytes += len(key)
	if r.Key == nil {
		r.Key, r.Range = recordedKey(key, end)
	}
}

// recordedKey returns the fields Key and Range of a [top.Request] for the keys from key to end.
func recordedKey(key, end []byte) (_ []byte, isRange bool) {
	if len(end) == 0 {
		return key, false
	}
	return prefixOf(key, end), true
}

// addTxn adds the operations of a transaction to r. It counts the writes of both branches, because the log has to
// store both, but only the reads that have run.
func addTxn(r *top.Request, t *pb.TxnRequest, result *pb.TxnResponse) {
	add := func(ops []*pb.RequestOp, ran bool) {
		for _, op := range ops {
			if ran || op.GetRequestRange() == nil {
				addOperation(r, requestOf(op), nil)
			}
		}
	}
	succeeded := result == nil || result.GetSucceeded()
	add(t.GetSuccess(), succeeded)
	add(t.GetFailure(), !succeeded)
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
			n += responseBytes(op.GetResponseRange()) + responseBytes(op.GetResponsePut()) +
				responseBytes(op.GetResponseDeleteRange()) + responseBytes(op.GetResponseTxn())
		}
	}
	return n
}

func keyValueBytes(list ...*mvccpb.KeyValue) (n int) {
	for _, x := range list {
		n += len(x.GetKey()) + len(x.GetValue())
	}
	return n
}

// record records a batch of events. One random event represents the batch, so that the cost doesn't depend on its size.
func (ws *watchStream) record(b *kv.WatchBatch) {
	if len(b.Events) == 0 {
		return
	}
	e := b.Events[rand.IntN(len(b.Events))]
	ws.recorder.Record(&top.Request{
		User:        ws.scan.user,
		Host:        ws.scan.activity.host,
		Key:         e.GetKv().GetKey(),
		WatchEvents: len(b.IDs),
		Bytes:       len(b.IDs) * keyValueBytes(e.GetKv(), e.GetPrevKv()),
		Others:      len(b.Events) - 1,
	})
}

// recordScan records the time that an unfinished call has spent scanning and waiting, so that `muster top` shows a long
// scan while it runs. For a watch stream, the time counts under the keys of its first watch.
func (c *call) recordScan() {
	r := top.Request{User: c.user, Host: c.activity.host, ReadTime: c.readTime, Waited: c.Waited}
	req := c.req
	if t, ok := req.(*pb.TxnRequest); ok {
		req = firstRange(t)
	}
	if keys, ok := req.(keyRange); ok {
		r.Key, r.Range = recordedKey(keys.GetKey(), keys.GetRangeEnd())
	}
	c.server.recorder.Record(&r)
	c.readTime, c.Waited = 0, 0
}
