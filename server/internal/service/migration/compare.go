package migration

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// errDiffers is wrapped by errors that describe a difference between etcd and muster.
// These errors must not contain keys, because they appear in the migration's status,
// which anybody may read.
var errDiffers = errors.New("etcd and muster differ")

const comparing = "comparing both sides" // an activity

// rangeStreamer reads keys from muster; see kv.Store.RangeStream.
type rangeStreamer interface {
	RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error
}

// comparison checks incrementally that etcd and muster have the same keys, with the same
// values, revisions, versions and leases. etcd's HashKV would read all data on every
// call, and so prolong the time for which writes are stopped.
type comparison struct {
	muster   rangeStreamer
	etcd     *remote
	revision func() int64 // returns the newest revision that etcd and muster have
	equalAt  int64        // revision at which both had the same keys; 0: not known
}

// advance compares etcd and muster at the newest revision that both have. If their keys
// match, it stores that revision in c.equalAt.
func (c *comparison) advance(ctx context.Context) error {
	since := c.equalAt
	if since == 0 {
		since = c.revision()
		if err := c.compareAll(ctx); err != nil {
			return err
		}
	}
	if revision := c.revision(); revision != c.equalAt {
		if err := c.compareChanged(ctx, since, revision); err != nil {
			return err
		}
		c.equalAt = revision
	}
	return nil
}

// compareAll compares every key in muster with its counterpart in etcd. If the revision
// being read is compacted meanwhile, the remaining keys are compared at a newer revision.
func (c *comparison) compareAll(ctx context.Context) error {
	for from := allKeys; ; {
		revision := c.revision()
		rest := &pb.RangeRequest{Key: from, RangeEnd: allKeys, Revision: revision}
		err := c.muster.RangeStream(ctx, rest, stepBytes, func(part *pb.RangeResponse) error {
			if len(part.Kvs) == 0 {
				return nil
			}
			// End the range at the last key, because etcd visits every key of a range whatever the limit is.
			end := keyrange.After(part.Kvs[len(part.Kvs)-1].Key)
			var err error
			if len(from)+len(end) <= stepBytes/16 {
				err = c.compareRange(ctx, from, end, revision, part.Kvs)
			} else { // etcd may refuse a request with both keys
				err = c.compareEach(ctx, revision, part.Kvs)
			}
			if err == nil {
				from = end
			}
			return err
		})
		if !errors.Is(err, rpctypes.ErrGRPCCompacted) || c.revision() == revision {
			return err
		}
	}
}

// compareChanged compares etcd with muster at the given revision. It checks the total key count, and the keys that have
// changed in muster (ModRevision > since).
func (c *comparison) compareChanged(ctx context.Context, since, revision int64) error {
	theirs, err := c.etcd.Range(ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeys, Revision: revision, CountOnly: true})
	if err != nil {
		return err
	}
	changed := &pb.RangeRequest{Key: allKeys, RangeEnd: allKeys, Revision: revision, MinModRevision: since + 1}
	return c.muster.RangeStream(ctx, changed, stepBytes, func(part *pb.RangeResponse) error {
		if err := c.compareEach(ctx, revision, part.Kvs); err != nil {
			return err
		}
		if part.Header != nil && part.Count != theirs.Count {
			return fmt.Errorf("%w at revision %d: etcd has %d keys, and muster has %d", errDiffers, revision, theirs.Count, part.Count)
		}
		return nil
	})
}

// compareEach compares muster's key-value pairs with etcd's, with one request for each.
func (c *comparison) compareEach(ctx context.Context, revision int64, ours []*mvccpb.KeyValue) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for i, kv := range ours {
		group.Go(func() error { return c.compareRange(ctx, kv.Key, nil, revision, ours[i:i+1]) })
	}
	return group.Wait()
}

// compareRange reads [from, end) from etcd at the given revision, and checks that the result starts with the given
// key-value pairs from muster. A nil end selects a single key.
func (c *comparison) compareRange(ctx context.Context, from, end []byte, revision int64, ours []*mvccpb.KeyValue) error {
	req := &pb.RangeRequest{Key: from, RangeEnd: end, Revision: revision, Limit: int64(len(ours)), Serializable: true}
	theirs, err := c.etcd.Range(ctx, req)
	if err != nil {
		return err
	}
	for i, kv := range ours {
		if i >= len(theirs.Kvs) || !proto.Equal(kv, theirs.Kvs[i]) {
			return fmt.Errorf("%w at revision %d: the comparison failed at a key whose mod_revision in muster is %d",
				errDiffers, revision, kv.ModRevision)
		}
	}
	return nil
}
