package telemetry

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.opentelemetry.io/otel/attribute"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// describe returns the name and the attributes of the span that etcd 3.7 creates for a
// request. The name is empty if etcd creates no span.
func describe(req any) (name string, attrs []attribute.KeyValue) {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return "range", []attribute.KeyValue{
			text("range_begin", r.GetKey()), text("range_end", r.GetRangeEnd()),
			attribute.Int64("rev", r.GetRevision()), attribute.Int64("limit", r.GetLimit()),
			attribute.Bool("count_only", r.GetCountOnly()), attribute.Bool("keys_only", r.GetKeysOnly()),
		}
	case *pb.PutRequest:
		return "put", []attribute.KeyValue{text("key", r.GetKey())}
	case *pb.DeleteRangeRequest:
		return "delete_range", []attribute.KeyValue{text("range_begin", r.GetKey()), text("range_end", r.GetRangeEnd())}
	case *pb.TxnRequest:
		return "txn", describeTxn(r)
	case *pb.CompactionRequest:
		return "compact", []attribute.KeyValue{attribute.Bool("is_physical", r.GetPhysical()), attribute.Int64("rev", r.GetRevision())}
	case *pb.LeaseGrantRequest:
		return "lease_grant", []attribute.KeyValue{attribute.Int64("id", r.GetID()), attribute.Int64("ttl", r.GetTTL())}
	case *pb.LeaseRevokeRequest:
		return "lease_revoke", []attribute.KeyValue{attribute.Int64("id", r.GetID())}
	case *pb.LeaseKeepAliveRequest:
		return "lease_renew", []attribute.KeyValue{attribute.Int64("id", r.GetID())}
	case *pb.WatchRequest:
		if c := r.GetCreateRequest(); c != nil {
			return "watch", []attribute.KeyValue{
				text("key", c.GetKey()), text("range_end", c.GetRangeEnd()), attribute.Int64("start_rev", c.GetStartRevision()),
				attribute.Bool("progress_notify", c.GetProgressNotify()), attribute.Bool("prev_kv", c.GetPrevKv()),
				attribute.Bool("fragment", c.GetFragment()),
			}
		}
	}
	return "", nil
}

func describeTxn(r *pb.TxnRequest) []attribute.KeyValue {
	var (
		compared, firstKey []byte
		firstType          string
		firstLease         int64
	)
	if len(r.GetCompare()) > 0 {
		compared = r.GetCompare()[0].GetKey()
	}
	for _, op := range slices.Backward(r.GetSuccess()) { // so the first operation that has a field sets it last
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			firstType, firstKey, firstLease = "put", op.RequestPut.GetKey(), op.RequestPut.GetLease()
		case *pb.RequestOp_RequestRange:
			firstType, firstKey = "range", op.RequestRange.GetKey()
		case *pb.RequestOp_RequestDeleteRange:
			firstType, firstKey = "delete_range", op.RequestDeleteRange.GetKey()
		case *pb.RequestOp_RequestTxn:
			firstType = "txn"
		}
	}
	return []attribute.KeyValue{
		text("compare_first_key", compared), text("success_first_key", firstKey),
		attribute.String("success_first_type", firstType), attribute.Int64("success_first_lease", firstLease),
		attribute.Int("compare_len", len(r.GetCompare())), attribute.Int("success_len", len(r.GetSuccess())),
		attribute.Int("failure_len", len(r.GetFailure())),
		attribute.Bool("read_only", route.ReadOnly(r)),
	}
}
