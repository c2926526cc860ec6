package console

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// scanBytes is the memory limit for one scan, which collects either all lock names or the keys of one lock.
	scanBytes = 24 << 20
	// keyOverhead is the estimated memory that a name or a key needs besides its bytes.
	keyOverhead = 128
)

// lockOf returns the prefix "NAME/" if key has the form "NAME/LEASE", where LEASE is the key's lease ID in hex.
// Otherwise it returns nil. Such keys are the only way to recognize a lock or an election: each contender writes one.
func lockOf(key []byte, lease int64) []byte {
	var id [17]byte
	prefix, ok := bytes.CutSuffix(key, strconv.AppendInt(id[:0], lease, 16))
	if !ok || lease == 0 || !bytes.HasSuffix(prefix, []byte("/")) {
		return nil
	}
	return prefix
}

type locksRequest struct {
	Prefix []byte `json:"prefix"`
	Queue  bool   `json:"queue"`  // list the keys of the lock with exactly this prefix
	Offset int    `json:"offset"` // the number of rows to skip
}

func (r locksRequest) keys() (key, end []byte) { return listRequest{Prefix: r.Prefix}.keys() }

// locks returns one page of the locks and elections under r.Prefix. If r.Queue is set, it lists one lock's keys
// instead.
func (c *Console) locks(ctx context.Context, r locksRequest) (table, error) {
	r.Offset = max(r.Offset, 0)
	return c.readTable(ctx, func(t *table) error {
		if !r.Queue {
			return c.listLocks(ctx, t, r)
		}
		q, err := c.readQueue(ctx, r.Prefix)
		t.Total, t.Incomplete = len(q.keys), q.tooLong()
		for i := r.Offset; i < len(q.keys) && !t.full() && err == nil; i++ {
			err = c.addQueued(t, q, i, 0)
		}
		return err
	})
}

// listLocks fills t with locks in the order of their names. It searches only the keys that have a lease.
func (c *Console) listLocks(ctx context.Context, t *table, r locksRequest) error {
	clients, size := map[string]int{}, 0
	err := c.Store.EachLeasedKey(ctx, func(lease int64, key []byte) error {
		if lock := lockOf(key, lease); lock != nil && bytes.HasPrefix(lock, r.Prefix) {
			if clients[string(lock)]++; clients[string(lock)] == 1 {
				size += len(lock) + keyOverhead
			}
		}
		return stopIf(size > scanBytes)
	})
	if t.Incomplete = size > scanBytes; err != nil {
		return ignoreStop(err)
	}
	t.Total = len(clients)
	names, scanned := slices.Sorted(maps.Keys(clients)), 0
	for i := r.Offset; i < len(names) && !t.full() && scanned < 2*scanBytes; i++ {
		q, err := c.readQueue(ctx, []byte(names[i]))
		switch scanned += q.size; {
		case err != nil:
		case len(q.keys) > 0:
			err = c.addQueued(t, q, 0, clients[names[i]])
		case q.tooLong():
			t.add(row{Lock: q.prefix})
		default: // the lock was released after the search
			t.Total--
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queue is the queue of a lock: all keys that have the lock's prefix. It includes keys that ordinary puts have written
// there, because a client gets the lock only when every older key with the prefix is gone.
type queue struct {
	prefix   []byte
	keys     []*mvccpb.KeyValue // oldest first, without values; nil if the queue is too long
	revision int64              // at which the keys were read
	size     int                // the memory of the keys that were read
}

func (q queue) tooLong() bool { return q.size > scanBytes }

func (c *Console) readQueue(ctx context.Context, prefix []byte) (queue, error) {
	q, r := queue{prefix: prefix}, &pb.RangeRequest{KeysOnly: true}
	r.Key, r.RangeEnd = listRequest{Prefix: prefix}.keys()
	err := c.Store.RangeStream(ctx, r, pageBytes/16, func(part *pb.RangeResponse) error {
		q.keys, q.revision = append(q.keys, part.Kvs...), part.GetHeader().GetRevision()
		for _, k := range part.Kvs {
			q.size += len(k.Key) + keyOverhead
		}
		return stopIf(q.tooLong())
	})
	if err != nil {
		q.keys = nil // an unread key may be the oldest
	}
	slices.SortFunc(q.keys, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	return q, ignoreStop(err)
}

// addQueued appends to t a row for the i-th key in the lock queue q.
func (c *Console) addQueued(t *table, q queue, i, clients int) error {
	k, err := c.Store.LastChange(q.keys[i].Key, q.revision)
	if err != nil || k == nil {
		return err
	}
	t.add(row{
		Lock: q.prefix, Count: clients, Foreign: !bytes.Equal(lockOf(k.Key, k.Lease), q.prefix),
		Key: k.Key, Lease: k.Lease, Created: k.CreateRevision,
		Value: bytes.Clone(k.Value[:min(len(k.Value), previewBytes)]), Size: len(k.Value),
	})
	return nil
}
