package kv

import (
	"context"

	"github.com/musterhq/muster/internal/kv/watch"
)

// ErrWatchExists is returned by Add of [Watches] if the group already has a watch with
// this ID.
var ErrWatchExists = watch.ErrExists

// WatchEventBytes is the approximate memory use of an event without its keys and values.
const WatchEventBytes = watch.EventBytes

// Watches is a group of watches with one reader, such as the watches of one gRPC stream; see
// [Store.NewWatches]. A slow reader needs no extra memory, and delays no writes. These methods
// must not be called concurrently:
//
//	Add(id int64, spec WatchSpec) (revision int64, err error) // returns the current revision
//	Remove(id int64) bool
//	Has(id int64) bool
//	Len() int
//	Next(ctx context.Context) (*WatchBatch, error)   // waits for the next batch
//	Poll() (batch *WatchBatch, more bool, err error) // doesn't wait; batch may be nil; if more, poll again
//	Ready() <-chan struct{}                          // receives a value when Poll may have a batch again
//	Progress(id int64) (revision int64, ok bool)     // if ok, all events up to revision are delivered
//	ProgressAll() (revision int64, ok bool)          // the same for all watches
//	Delivered(id int64) (revision int64)             // like Progress, but later events may be pending
//	PollWithin(fits func(bytes int) bool) (batch *WatchBatch, more bool, err error)
//	Resume(ids []int64)
//	Close()
//
// PollWithin is like Poll, but calls fits with the batch's size as it grows, and ends the batch before the first
// revision that doesn't fit. If no revision fits, the batch has Needs set, and its watches pause until Resume.
type Watches struct{ watchGroup }

// watchGroup is a *watch.Group, whose type refers to Pebble; see Store.parts.
type watchGroup interface {
	Add(id int64, spec WatchSpec) (revision int64, err error)
	Remove(id int64) bool
	Has(id int64) bool
	Len() int
	Next(ctx context.Context) (*WatchBatch, error)
	Poll() (batch *WatchBatch, more bool, err error)
	Ready() <-chan struct{}
	Progress(id int64) (revision int64, ok bool)
	ProgressAll() (revision int64, ok bool)
	Delivered(id int64) (revision int64)
	PollWithin(fits func(bytes int) bool) (batch *WatchBatch, more bool, err error)
	Resume(ids []int64)
	Close()
}

// WatchSpec selects the events that a watch receives. It has these fields:
//
//	Key, End        []byte // as key and range_end of a range request
//	From            int64  // first revision to watch; 0: the one after the current revision
//	NoPut, NoDelete bool   // exclude puts or deletes
//	PrevKV          bool   // include the previous version of the key, unless it is compacted
type WatchSpec = watch.Spec

// WatchBatch holds the next events of one or more watches. It has these fields:
//
//	IDs       []int64         // the watches that receive it
//	Events    []*mvccpb.Event // in order; must not be modified
//	Revision  int64           // for the header of a response
//	Partial   bool            // the last revision continues in the next batch
//	Compacted int64           // if not 0, the watch was canceled: it needs history below this revision
//	Needs     int             // if not 0, the bytes that PollWithin needs for the next revision
type WatchBatch = watch.Batch

// WatchStats counts watch groups, watches, and watches with undelivered events, in the int fields Groups, Watches and
// Behind.
type WatchStats = watch.Stats

// NewWatches returns an empty group of watches. The caller must close it.
func (s *Store) NewWatches() *Watches { return &Watches{hubOf(s).NewGroup()} }

// WatchStats returns the current numbers of watches and of their groups. It visits every
// watch, so it is meant for metrics and not for every request.
func (s *Store) WatchStats() WatchStats { return hubOf(s).Stats() }

// WatchEvents returns the number of events delivered to watches, and the number buffered in memory awaiting delivery.
// An event counts once per watch. The pending count excludes events that a slow watch must read from disk. Like
// [Store.WatchStats], WatchEvents iterates over all watches.
func (s *Store) WatchEvents() (delivered, pending uint64) { return hubOf(s).Events() }
