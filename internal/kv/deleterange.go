package kv

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// runDelete executes a delete request that is not part of a transaction.
func (a *applier) runDelete(r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	if r.GetPrevKv() {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
		if err := a.checkPreviousSize([]*pb.RequestOp{op}); err != nil {
			return nil, err
		}
	}
	return a.deleteRange(r)
}

// deleteRange writes a tombstone for each existing key of the range. A large range is
// written in several Pebble batches, in key order.
func (a *applier) deleteRange(r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	resp := &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{}}
	a.store.counters.deletes.Add(1)
	rest := keyrange.Of(r.GetKey(), r.GetRangeEnd())
	leases := detachedLeases{span: rest}
	var previous *[]*mvccpb.KeyValue
	if a.wanted && r.GetPrevKv() {
		previous = &resp.PrevKvs
	}
	for {
		keys, next, err := a.keysToDelete(rest, previous)
		if err != nil {
			return nil, err
		}
		a.pending.Changes = slices.Grow(a.pending.Changes, len(keys))
		for _, k := range keys {
			a.detach(&leases, k.key, k.lease)
			a.quotas.noteChange(k.key, mvcc.AmountOfKey(k.key, k.valueLen), mvcc.QuotaAmount{})
			if err := a.write(k.key, nil, mvcc.Meta{}); err != nil {
				return nil, err
			}
		}
		resp.Deleted += int64(len(keys))
		if next == nil {
			break
		}
		if err := a.writePartialBatch(); err != nil {
			return nil, err
		}
		rest.From = next
	}
	a.detachRanges(leases)
	resp.Header.Revision = a.Rev
	return resp, nil
}

// deletedKey is a key that a range delete removes.
type deletedKey struct {
	key      []byte
	lease    int64 // 0: none
	valueLen int
}

// keysToDelete returns as many keys from the start of s as fit in the current batch. It only collects them, because
// deleting would invalidate the scan. If previous is non-nil, the key-value pairs are also appended to *previous. next
// is the key to resume from, or nil at the end of s. The keys are valid until the batch is written.
func (a *applier) keysToDelete(s keyrange.Span, previous *[]*mvccpb.KeyValue) (keys []deletedKey, next []byte, err error) {
	room := a.batchRoom()
	err = a.Each(context.Background(), s, a.Rev, previous != nil, func(c *mvcc.Change) (bool, error) {
		keys = append(keys, deletedKey{a.pending.Arena.Clone(c.Key), c.Lease, c.ValueLen()})
		if previous != nil && a.Memory.Take(keyrange.KeyBytes+len(c.Key)+len(c.Value)) {
			*previous = append(*previous, c.KeyValue())
		}
		if room -= mvcc.BatchBytes(c.Key, nil); room > 0 || s.Single {
			return true, nil
		}
		next = keyrange.After(c.Key)
		return false, nil
	})
	return keys, next, err
}

// detachedLeases collects the leases of the keys that a range delete removes. Normally each deleted key is detached
// from its lease separately, which takes memory for each key. After many keys, only the lease IDs are collected here,
// and detachRanges then detaches the whole range from each lease.
type detachedLeases struct {
	span   keyrange.Span // the deleted range; single keys are always detached one by one
	leases map[int64]struct{}
}

// detach removes a deleted key from its lease. In a large range delete, it only records the lease in d, so that
// detachRanges can remove the keys later.
func (a *applier) detach(d *detachedLeases, key []byte, lease int64) {
	if lease == 0 {
		return
	}
	if a.detachedKeys++; d.span.Single || a.detachedKeys <= a.limits.detachedKeys {
		a.moveAttachment(key, lease, 0)
		return
	}
	if d.leases == nil {
		d.leases = map[int64]struct{}{}
	}
	d.leases[lease] = struct{}{}
}

// detachRanges detaches all keys in d.span from the leases in d.leases. The caller must
// have deleted these keys.
func (a *applier) detachRanges(d detachedLeases) {
	if len(d.leases) == 0 {
		return
	}
	var ranges []keyrange.Span
	var changed []string
	for lease := range d.leases {
		_, end := mvcc.AttachmentBounds(lease)
		if d.span.To != nil {
			end = mvcc.AppendAttachment(nil, lease, d.span.To)
		}
		ranges = append(ranges, keyrange.Span{From: mvcc.AppendAttachment(nil, lease, d.span.From), To: end})
		changed = append(changed, a.store.leases.changedKeysOf(lease)...)
	}
	a.deleteUnversionedRanges(ranges, changed)
}
