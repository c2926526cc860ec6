package kv

import (
	"encoding/binary"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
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

// decodePlainPut decodes a PutRequest that contains only known fields. Its tag
// bytes are field<<3 | wire type (0: varint, 2: bytes). If ok is true, the result
// is the same as that of proto.Unmarshal; FuzzDecodePut checks this.
func decodePlainPut(b []byte) (p put, ok bool) {
	for len(b) > 0 {
		tag := b[0]
		v, n := binary.Uvarint(b[1:])
		if n <= 0 {
			return put{}, false
		}
		b = b[1+n:]
		switch tag {
		case 1<<3 | 2, 2<<3 | 2:
			if v > uint64(len(b)) {
				return put{}, false
			}
			if tag == 1<<3|2 {
				p.key = b[:v:v]
			} else {
				p.value = b[:v:v]
			}
			b = b[v:]
		case 3 << 3:
			p.lease = int64(v)
		case 4 << 3:
			p.prevKV = v != 0
		case 5 << 3:
			p.ignoreValue = v != 0
		case 6 << 3:
			p.ignoreLease = v != 0
		default:
			return put{}, false
		}
	}
	return p, true
}

// decodeTxn decodes a TxnRequest with the same result as proto.Unmarshal; FuzzDecodeTxn checks this. The keys and
// values of the puts in its success branch may alias b.
func decodeTxn(b []byte) (*pb.TxnRequest, bool) {
	t := &pb.TxnRequest{}
	for len(b) > 0 {
		_, _, n := protowire.ConsumeField(b)
		if n < 0 {
			return nil, false
		}
		if op := decodeSuccessPut(b[:n]); op != nil {
			t.Success = append(t.Success, op)
		} else if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(b[:n], t); err != nil {
			return nil, false
		}
		b = b[n:]
	}
	return t, true
}

// decodeSuccessPut decodes a TxnRequest field that holds a put in the success branch. It returns nil for any other
// field, or if decodePlainPut can't handle the put.
func decodeSuccessPut(b []byte) *pb.RequestOp {
	const successTag, putTag = 2<<3 | 2, 2<<3 | 2
	for _, tag := range [...]byte{successTag, putTag} {
		if len(b) == 0 || b[0] != tag {
			return nil
		}
		content, n := protowire.ConsumeBytes(b[1:])
		if n != len(b)-1 {
			return nil
		}
		b = content
	}
	p, ok := decodePlainPut(b)
	if !ok {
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
