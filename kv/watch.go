package kv

import "github.com/musterhq/muster/kv/internal/watch"

// ErrWatchExists is returned by Add of [Watches] if the group already has a watch with
// this ID.
var ErrWatchExists = watch.ErrExists

// WatchEventBytes is the approximate memory use of an event without its keys and values.
const WatchEventBytes = watch.EventBytes

type (
	// Watches is a group of watches with one reader, such as the watches of one gRPC
	// stream. The methods Add and Remove change the group. Next waits for the next
	// [WatchBatch]; Poll, with Ready, returns it without waiting. PollWithin also lets the
	// caller limit the memory of the batch.
	Watches = watch.Group

	// WatchSpec selects the events that a watch receives: those of the keys from Key to
	// End, from the revision From on, except puts if NoPut is set and deletes if NoDelete
	// is set. PrevKV adds the previous version of each key.
	WatchSpec = watch.Spec

	// WatchBatch holds Events for the watches IDs. If Compacted is not 0, the watch was
	// canceled because it needs history below this revision.
	WatchBatch = watch.Batch

	// WatchStats are the numbers of groups and watches.
	WatchStats = watch.Stats
)

// NewWatches returns an empty group. The caller must close it.
func (s *Store) NewWatches() *Watches { return s.hub.NewGroup() }

// WatchStats returns the current numbers of watches and of their groups. It visits every
// watch, so it is meant for metrics and not for every request.
func (s *Store) WatchStats() WatchStats { return s.hub.Stats() }
