package kv

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv"
)

// Watches is a group of watches with one reader. A slow reader needs no extra memory, and delays no writes. The methods
// must not be called concurrently.
type Watches struct{ group *kv.Watches }

// WatchSpec selects the events that a watch receives.
type WatchSpec struct {
	Key, End []byte // as Key and RangeEnd of a range request; must not be modified afterwards
	From     int64  // first revision to watch; 0: the one after the current revision
	NoPut    bool   // exclude puts
	NoDelete bool   // exclude deletes
	PrevKV   bool   // include the previous version of the key, unless it is compacted
}

// WatchBatch holds the next events of one watch, or of several watches that receive the same events. It covers whole
// revisions, unless a revision has more than 16 MiB of events.
type WatchBatch struct {
	IDs       []int64         // the watches that receive it
	Events    []*mvccpb.Event // in order; must not be modified
	Partial   bool            // the last revision continues in the next batch, unless that batch has Compacted set
	Compacted int64           // if not 0, the watch has ended, because it needs compacted history below this revision
}

// NewWatches returns an empty group of watches. The caller must close it.
func (s *Store) NewWatches() *Watches { return &Watches{s.store.NewWatches()} }

// Add creates a watch with the given ID, and returns the store's current revision. It returns an error if the group
// already has that ID, and [ErrClosed] if the store or the group is closed.
func (w *Watches) Add(id int64, spec WatchSpec) (revision int64, err error) {
	return w.group.Add(id, kv.WatchSpec(spec))
}

// Remove cancels a watch, and reports whether it existed.
func (w *Watches) Remove(id int64) bool { return w.group.Remove(id) }

// Next waits for the next batch. The errors are [ErrClosed], and those of ctx and of the disk.
func (w *Watches) Next(ctx context.Context) (*WatchBatch, error) {
	b, err := w.group.Next(ctx)
	if err != nil {
		return nil, err
	}
	return &WatchBatch{IDs: b.IDs, Events: b.Events, Partial: b.Partial, Compacted: b.Compacted}, nil
}

// Close cancels all watches of the group.
func (w *Watches) Close() { w.group.Close() }
