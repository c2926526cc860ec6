package etcdsnap

import (
	"cmp"
	"context"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// FirstDifferent returns the index of the first element of changes that is missing from the snapshot file or differs
// from the file's change at the same revision and sub-revision. It returns -1 if all match.
func (f *File) FirstDifferent(changes []Change) (index int, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		bucket, stored := tx.Bucket([]byte(keyBucket)), &mvccpb.KeyValue{}
		index = slices.IndexFunc(changes, func(c Change) bool {
			key := c.Position().append(nil)
			if c.Deleted() {
				return proto.Unmarshal(bucket.Get(append(key, deleteMark)), stored) != nil || !slices.Equal(stored.Key, c.Key)
			}
			return proto.Unmarshal(bucket.Get(key), stored) != nil || !proto.Equal(stored, c.KeyValue)
		})
		return nil
	})
	return index, err
}

// EachChange visits the changes of the revisions in (after, last], in order.
func (f *File) EachChange(ctx context.Context, after, last int64, visit func(Change)) error {
	for at := (Position{Revision: max(after, 0), Sub: math.MaxUint32 - 1}); ; {
		changes, err := f.Changes(at, 4<<20)
		if err = cmp.Or(err, ctx.Err()); err != nil || len(changes) == 0 {
			return err
		}
		for _, c := range changes {
			if at = c.Position(); at.Revision > last {
				return nil
			}
			visit(c)
		}
	}
}
