package kv

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/protofield"
)

// put is a decoded PutRequest. Its slices may alias the command.
type put struct {
	key, value  []byte
	lease       int64
	prevKV      bool
	ignoreValue bool
	ignoreLease bool
}

func putOf(r *pb.PutRequest) put {
	return put{
		key:         r.GetKey(),
		value:       r.GetValue(),
		lease:       r.GetLease(),
		prevKV:      r.GetPrevKv(),
		ignoreValue: r.GetIgnoreValue(),
		ignoreLease: r.GetIgnoreLease(),
	}
}

// decodePut decodes a PutRequest without copying its byte slices, and falls back on
// protobuf's own decoder for anything unusual.
func decodePut(body []byte) (put, bool) {
	if p, ok := decodePlainPut(body); ok {
		return p, true
	}
	var r pb.PutRequest
	if proto.Unmarshal(body, &r) != nil {
		return put{}, false
	}
	return putOf(&r), true
}

// decodePlainPut decodes a PutRequest that contains only known fields. If ok is true, the result is the same as that
// of proto.Unmarshal; FuzzDecodePut checks this.
func decodePlainPut(b []byte) (p put, ok bool) {
	ok = protofield.Each(b, func(field int, number uint64, content []byte) bool {
		switch field {
		case 1:
			p.key = content
		case 2:
			p.value = content
		case 3:
			p.lease = int64(number)
		case 4:
			p.prevKV = number != 0
		case 5:
			p.ignoreValue = number != 0
		case 6:
			p.ignoreLease = number != 0
		default:
			return false
		}
		return (content != nil) == (field <= 2)
	})
	return p, ok
}

// decodeTxn decodes a TxnRequest with the same result as proto.Unmarshal; FuzzDecodeTxn checks this. It decodes the
// parts of Kubernetes' updates itself, and their keys and values alias b.
func decodeTxn(b []byte) (*pb.TxnRequest, bool) {
	t := &pb.TxnRequest{}
	ok := protofield.Each(b, func(field int, _ uint64, content []byte) (ok bool) {
		switch field {
		case 1:
			t.Compare, ok = appendDecoded(t.Compare, content, decodeModCompare)
		case 2:
			t.Success, ok = appendDecoded(t.Success, content, decodePutOrGet)
		case 3:
			t.Failure, ok = appendDecoded(t.Failure, content, decodePutOrGet)
		}
		return ok && content != nil
	})
	return t, ok || proto.Unmarshal(b, t) == nil
}

// appendDecoded appends the message b, which is embedded in a TxnRequest, to list. It uses protobuf's decoder if quick
// returns nil.
func appendDecoded[M any](list []*M, b []byte, quick func([]byte) *M) (_ []*M, ok bool) {
	if m := quick(b); m != nil {
		return append(list, m), true
	}
	m, embedded := new(M), proto.UnmarshalOptions{RecursionLimit: protowire.DefaultRecursionLimit - 1}
	return append(list, m), embedded.Unmarshal(b, any(m).(proto.Message)) == nil
}

// decodeModCompare decodes a comparison of one key with a mod_revision. It returns nil for most other messages.
func decodeModCompare(b []byte) *pb.Compare {
	c := &struct { // one allocation
		pb.Compare
		mod pb.Compare_ModRevision
	}{}
	if !protofield.Each(b, func(field int, number uint64, content []byte) bool {
		switch field {
		case 1:
			c.Result = pb.Compare_CompareResult(number)
		case 2:
			c.Target = pb.Compare_CompareTarget(number)
		case 3:
			c.Key = content
		case 6:
			c.mod.ModRevision, c.TargetUnion = int64(number), &c.mod
		default:
			return false
		}
		return (content != nil) == (field == 3)
	}) {
		return nil
	}
	return &c.Compare
}

// onlyField returns the number and the content of the only field in the message b. The number is 0 unless b has
// exactly one field, which holds bytes or a message.
func onlyField(b []byte) (field int, content []byte) {
	if !protofield.Each(b, func(f int, _ uint64, c []byte) bool {
		first := content == nil
		field, content = f, c
		return first && c != nil
	}) {
		return 0, nil
	}
	return field, content
}

// decodePutOrGet decodes a put, or a range that has only a key. It returns nil for any other operation.
func decodePutOrGet(b []byte) *pb.RequestOp {
	const rangeField, putField, keyField = 1, 2, 1
	kind, b := onlyField(b)
	if kind == rangeField {
		if field, key := onlyField(b); field == keyField {
			return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
		}
	}
	p, ok := decodePlainPut(b)
	if kind != putField || !ok {
		return nil
	}
	parts := &struct { // one allocation
		op   pb.RequestOp
		kind pb.RequestOp_RequestPut
		put  pb.PutRequest
	}{put: pb.PutRequest{
		Key: p.key, Value: p.value, Lease: p.lease,
		PrevKv: p.prevKV, IgnoreValue: p.ignoreValue, IgnoreLease: p.ignoreLease,
	}}
	parts.op.Request, parts.kind.RequestPut = &parts.kind, &parts.put
	return &parts.op
}
