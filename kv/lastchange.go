package kv

import (
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// LastChange returns the newest change of key at or before revision rev; 0 stands for the
// current revision. If that change deleted the key, only Key and ModRevision are set, as
// in the event of a watch. The result is nil if the history has no such change. Like
// [Store.Range], LastChange returns [ErrCompacted] or [ErrFutureRev] if rev can't be read.
func (s *Store) LastChange(key []byte, rev int64) (change *mvccpb.KeyValue, err error) {
	err = s.read(func(v *view) error {
		rev, err := readRevision(rev, v.rev, v.compacted)
		if err != nil {
			return err
		}
		c, exists, err := v.get(key, rev, mvcc.WithValues)
		switch {
		case exists:
			change = c.KeyValue()
		case c.Main > 0 && c.Main >= v.compacted: // an older tombstone only waits to be purged
			change = &mvccpb.KeyValue{Key: key, ModRevision: c.Main}
		}
		return err
	})
	return change, err
}
