package undo

import (
	"bytes"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// State is an iterator over a store's keys at one revision. It calls visit for each, in order, until visit fails.
type State func(ctx context.Context, visit func(*mvccpb.KeyValue) error) error

// StateOf returns a State that visits the keys in s selected by opt.
func StateOf(s Store, opt Options) State {
	return func(ctx context.Context, visit func(*mvccpb.KeyValue) error) error {
		return s.RangeStream(ctx, opt.request(), partBytes, func(part *pb.RangeResponse) error { return eachKey(part, visit) })
	}
}

// StateAt returns the keys that opt selects in the cluster at a revision.
func (c Cluster) StateAt(revision int64, opt Options) State {
	return func(ctx context.Context, visit func(*mvccpb.KeyValue) error) error {
		req := opt.request()
		req.Revision = revision
		return c.Range(ctx, req, func(part *pb.RangeResponse, _ bool) error { return eachKey(part, visit) })
	}
}

func eachKey(part *pb.RangeResponse, visit func(*mvccpb.KeyValue) error) error {
	for _, kv := range part.GetKvs() {
		if err := visit(kv); err != nil {
			return err
		}
	}
	return nil
}

// Difference is a key whose existence, value or lease differs between two states.
type Difference struct {
	Action Action // leads from A to B
	Key    []byte
	A, B   *mvccpb.KeyValue // nil: the state lacks the key
}

// Diff calls visit for each difference between two states, in the order of the keys.
func Diff(ctx context.Context, a, b State, visit func(Difference) error) (n Counts, err error) {
	err = eachPair(ctx, a, b, func(a, b *mvccpb.KeyValue) error {
		switch {
		case a == nil:
			n.Create++
			return visit(Difference{Create, b.Key, nil, b})
		case b == nil:
			n.Delete++
			return visit(Difference{Delete, a.Key, a, nil})
		case a.Lease != b.Lease || !bytes.Equal(a.Value, b.Value):
			n.Change++
			return visit(Difference{Change, a.Key, a, b})
		}
		n.Unchanged++
		return nil
	})
	return n, err
}
