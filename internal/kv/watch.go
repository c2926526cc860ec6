package kv

import (
	"context"

	"github.com/musterhq/muster/internal/kv/watch"
)

// WatchEventBytes is the approximate memory use of an event without its keys and values.
const WatchEventBytes = watch.EventBytes

// Watches is a group of watches with one reader. It has the methods of [watch.Group].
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

// These types appear in the methods of [Watches] and [Store].
type (
	WatchSpec  = watch.Spec
	WatchBatch = watch.Batch
	WatchStats = watch.Stats
)

// NewWatches returns an empty group of watches. The caller must close it.
func (s *Store) NewWatches() *Watches { return &Watches{hubOf(s).NewGroup()} }

// WatchStats returns the current numbers of watches, groups and events. It visits every
// watch, so it is meant for metrics and not for every request.
func (s *Store) WatchStats() WatchStats { return hubOf(s).Stats() }
