package migration

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/kv"
)

// repeat replays the changes of one muster revision in etcd, and checks that etcd assigns
// them the same revision number.
func (b *back) repeat(ctx context.Context, changes []*mvccpb.KeyValue) error {
	revision := changes[0].ModRevision
	header, err := b.repeatRevoke(ctx, changes)
	if header == nil && err == nil {
		header, err = b.repeatTxn(ctx, changes)
	}
	switch {
	case errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests):
		return err
	case status.Code(err) == codes.InvalidArgument, status.Code(err) == codes.ResourceExhausted:
		return fmt.Errorf("%w in revision %d: %s", errCannotRepeat, revision, status.Convert(err).Message())
	case err != nil:
		return err
	case header.GetRevision() != revision:
		return errOtherWriter
	}
	b.copied.Store(revision)
	return nil
}

// repeatRevoke copies a revision to etcd by revoking a lease there, and returns the response
// header. It does so only if the revision is too large for a transaction and deletes
// exactly the keys of one lease. Otherwise it returns nil, nil.
func (b *back) repeatRevoke(ctx context.Context, changes []*mvccpb.KeyValue) (*pb.ResponseHeader, error) {
	if len(changes) <= kv.MaxTxnOps || sortedDeletes(changes) < len(changes) {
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
	resp, err := b.etcd.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID})
	return resp.GetHeader(), err
}

func (b *back) repeatTxn(ctx context.Context, changes []*mvccpb.KeyValue) (*pb.ResponseHeader, error) {
	txn := &pb.TxnRequest{}
	var leases []int64
	for rest := changes; len(rest) > 0; {
		c, n := rest[0], 1
		if c.Version > 0 {
			put := &pb.PutRequest{Key: c.Key, Value: c.Value, Lease: c.Lease}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			// The request of an earlier attempt may still be in flight. Only one may succeed.
			txn.Compare = []*pb.Compare{{Key: c.Key, Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: c.ModRevision}}}
			if c.Lease != 0 && !slices.Contains(leases, c.Lease) {
				leases = append(leases, c.Lease)
			}
		} else {
			del := &pb.DeleteRangeRequest{Key: c.Key}
			if len(changes) > kv.MaxTxnOps {
				var err error
				if n, err = b.adjacent(ctx, rest[:sortedDeletes(rest)]); err != nil {
					return nil, err
				}
				del.RangeEnd = keyAfter(rest[n-1].Key)
			}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del}})
		}
		rest = rest[n:]
	}
	resp, err := b.etcd.Txn(ctx, txn)
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		for _, id := range leases {
			if err := b.grant(ctx, id); err != nil {
				return nil, err
			}
		}
		resp, err = b.etcd.Txn(ctx, txn)
	}
	return resp.GetHeader(), err
}

// sortedDeletes returns the length of the longest prefix of changes that consists of
// deletes in ascending key order.
func sortedDeletes(changes []*mvccpb.KeyValue) (n int) {
	for n < len(changes) && changes[n].Version == 0 && (n == 0 || bytes.Compare(changes[n-1].Key, changes[n].Key) < 0) {
		n++
	}
	return n
}

// adjacent returns the largest n such that one range delete in etcd can remove keys[:n]
// without removing any other key. keys must be sorted.
func (b *back) adjacent(ctx context.Context, keys []*mvccpb.KeyValue) (int, error) {
	low, high := 1, len(keys)
	for n := high; low < high; n = (low + high + 1) / 2 {
		resp, err := b.etcd.Range(ctx, &pb.RangeRequest{Key: keys[0].Key, RangeEnd: keyAfter(keys[n-1].Key), CountOnly: true})
		if err != nil {
			return 0, err
		}
		if resp.Count == int64(n) {
			low = n
		} else {
			high = n - 1
		}
	}
	return low, nil
}

// grant creates a lease in etcd with the ID and TTL that it has in muster. If muster has
// already revoked the lease, grant uses an arbitrary TTL.
func (b *back) grant(ctx context.Context, id int64) error {
	lease, err := b.muster.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id})
	if err == nil {
		_, err = b.etcd.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: cmp.Or(lease.GrantedTTL, 60)})
	}
	if errors.Is(err, rpctypes.ErrGRPCLeaseExist) {
		return nil
	}
	return err
}
