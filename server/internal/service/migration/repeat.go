package migration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// replay repeats muster's revisions in etcd until an error occurs.
func (b *back) replay(ctx context.Context) error {
	var changes []*mvccpb.KeyValue
	return b.muster.watch(ctx, b.copied.Load(), func(part []*mvccpb.KeyValue, last bool) (err error) {
		if changes = append(changes, part...); last {
			changes, err = nil, b.repeat(ctx, changes)
		}
		return err
	})
}

// repeat replays the changes of one muster revision in etcd, and checks that etcd assigns
// them the same revision number.
func (b *back) repeat(ctx context.Context, changes []*mvccpb.KeyValue) error {
	b.replaying.Lock()
	defer b.replaying.Unlock()
	if err := b.prepareLeases(ctx, changes); err != nil {
		return err
	}
	revision := changes[0].ModRevision
	switch header, err := b.write(ctx, changes); {
	case breaksRules(err):
		return fmt.Errorf("revision %d: %s: %w", revision, status.Convert(err).Message(), errLimits)
	case err != nil:
		return err
	case header.GetRevision() != revision:
		return errOtherWriter
	}
	b.copied.Store(revision)
	return nil
}

// tooLarge reports whether etcd, or its gRPC server, has refused a request for its size.
func tooLarge(err error) bool {
	return errors.Is(err, rpctypes.ErrGRPCRequestTooLarge) || status.Code(err) == codes.ResourceExhausted &&
		!errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) && !errors.Is(err, rpctypes.ErrGRPCNoSpace)
}

// breaksRules reports whether etcd has refused a request for its size or shape. Such a
// request has changed nothing.
func breaksRules(err error) bool {
	return tooLarge(err) || errors.Is(err, rpctypes.ErrGRPCTooManyOps) || errors.Is(err, rpctypes.ErrGRPCDuplicateKey)
}

// write applies the changes to etcd in a single request. etcd does not report its size limits, so write tries more and
// more compact forms of the request until one is accepted.
func (b *back) write(ctx context.Context, changes []*mvccpb.KeyValue) (*pb.ResponseHeader, error) {
	// An earlier attempt to write these changes may still be in flight. To keep etcd from applying both, make the
	// transaction conditional: one of the keys that it puts must still have an older ModRevision.
	var guard []*pb.Compare
	size := 0
	for _, c := range changes {
		if size += sizeOf(c); c.Version > 0 && (guard == nil || len(c.Key) < len(guard[0].Key)) {
			revision := &pb.Compare_ModRevision{ModRevision: c.ModRevision}
			guard = []*pb.Compare{{Key: c.Key, Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: revision}}
		}
	}
	if size <= 2<<20 { // by default, etcd refuses more
		if header, err := b.commit(ctx, guard, plainOps(changes)); !breaksRules(err) {
			return header, err
		}
	}
	if header, err := b.repeatRevoke(ctx, changes); header != nil || err != nil {
		return header, err
	}
	ops, err := shortOps(ctx, b.etcd.KVClient, changes)
	if err != nil {
		return nil, err
	}
	if header, err := b.commit(ctx, guard, ops); !tooLarge(err) {
		return header, err
	}
	// The request is still too large, so send it without the condition that guards against applying it twice. If etcd
	// does apply it twice, etcd's revision will reveal that.
	switch put := ops[0].GetRequestPut(); {
	case len(ops) > 1:
		return b.commit(ctx, nil, ops)
	case put != nil:
		resp, err := b.etcd.Put(ctx, put)
		return resp.GetHeader(), err
	}
	resp, err := b.etcd.DeleteRange(ctx, ops[0].GetRequestDeleteRange())
	return resp.GetHeader(), err
}

// commit executes ops in etcd as one transaction. It tries different nestings of ops until etcd accepts one.
func (b *back) commit(ctx context.Context, guard []*pb.Compare, ops []*pb.RequestOp) (_ *pb.ResponseHeader, err error) {
	var resp *pb.TxnResponse
	for nested := range nestings(ops) {
		if resp, err = b.etcd.Txn(ctx, &pb.TxnRequest{Compare: guard, Success: nested}); !breaksRules(err) || tooLarge(err) {
			break
		}
	}
	if err == nil && !resp.Succeeded { // the next attempt finds out whether it is the same change
		err = errors.New("etcd already has the next revision")
	}
	return resp.GetHeader(), err
}

// repeatRevoke replays a revision on etcd as a lease revocation, and returns the response header. It returns nil, nil
// unless the revision deletes exactly the keys of one lease.
func (b *back) repeatRevoke(ctx context.Context, changes []*mvccpb.KeyValue) (*pb.ResponseHeader, error) {
	if sortedDeletes(changes) < len(changes) {
		return nil, nil
	}
	first, err := b.etcd.Range(ctx, &pb.RangeRequest{Key: changes[0].Key})
	if err != nil || len(first.Kvs) == 0 || first.Kvs[0].Lease == 0 {
		return nil, err
	}
	lease, err := b.etcd.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: first.Kvs[0].Lease, Keys: true})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(lease.Keys, bytes.Compare)
	if !slices.EqualFunc(lease.Keys, changes, func(key []byte, c *mvccpb.KeyValue) bool { return bytes.Equal(key, c.Key) }) {
		return nil, nil
	}
	delete(b.leaseCopiedAt, lease.ID)
	resp, err := b.etcd.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID})
	return resp.GetHeader(), err
}
