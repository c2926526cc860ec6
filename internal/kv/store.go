package kv

import (
	"cmp"
	"fmt"
	"math"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/kv/watch"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

var (
	_ statemachine.Machine  = (*Store)(nil)
	_ storehooks.Copier     = (*Store)(nil)
	_ storehooks.Preparer   = (*Store)(nil)
	_ storehooks.Sized      = (*Store)(nil)
	_ statemachine.Verifier = (*Store)(nil)
	_ storehooks.Waiter     = (*Store)(nil)
)

// Store is the key-value store. A node calls Open, Apply, Checkpoint, Restore and Close, one
// at a time. All other methods may be called by any goroutine at any time.
type Store struct {
	opt Options

	// parts is a *storeParts. No field or method of Store may lead to a type of Pebble: the compiler would
	// then need over a second for Pebble's generic types, in each package that uses a Store.
	parts any

	// Only the goroutine that calls Apply modifies these fields. Other goroutines may read them.
	alarms  atomic.Pointer[[]*pb.AlarmMember] // sorted by kind and member; a published list is never modified
	leases  leases
	written atomic.Int64 // see Store.Written

	preview  preview
	counters opCounters

	tempDirs      atomic.Int64        // number of temporary directories so far
	hashing       *semaphore.Weighted // held while a hash is computed without pauses
	hashingSlowly *semaphore.Weighted // held while a hash is computed with pauses
	exporting     *semaphore.Weighted // held while Export runs
	measuring     *semaphore.Weighted // held while Usage runs
}

// storeParts are the parts of a Store whose types refer to Pebble.
type storeParts struct {
	engine  *engine.Engine
	applier applier // used only by the goroutine that calls Apply
	hub     *watch.Hub
}

// partsOf is not inlined, so that the methods of Store that call it are not inlined into other packages.
//
//go:noinline
func partsOf(s *Store) *storeParts { return s.parts.(*storeParts) }

func engineOf(s *Store) *engine.Engine { return partsOf(s).engine }
func applierOf(s *Store) *applier      { return &partsOf(s).applier }
func hubOf(s *Store) *watch.Hub        { return partsOf(s).hub }

// recentBytes is how large the cache of recently written keys grows before it starts to evict flushed keys. It fits
// about 25,000 Kubernetes keys. A key is usually flushed before its next update, so evicting keys as soon as they are
// flushed would make most updates miss the cache.
const recentBytes = 3 << 20

// New returns a store that is not open yet.
func New(opt Options) *Store {
	opt = opt.withDefaults()
	s := &Store{
		opt:           opt,
		hashing:       semaphore.NewWeighted(1),
		hashingSlowly: semaphore.NewWeighted(1),
		exporting:     semaphore.NewWeighted(1),
		measuring:     semaphore.NewWeighted(1),
	}
	e := engine.New(engine.Options{
		FS: opt.FS, CacheBytes: opt.CacheBytes, FlushBytes: opt.FlushBytes, Logger: opt.Logger, Fatal: opt.Fatal,
	})
	e.Separate.Store(opt.BlobFiles)
	s.parts = &storeParts{engine: e, hub: watch.NewHub(e)}
	a := applierOf(s)
	a.store, a.limits = s, defaultBatchLimits()
	a.limits.responseBytes = cmp.Or(max(opt.MaxResponseBytes, 0), math.MaxInt64)
	if opt.CacheBytes >= 16*recentBytes { // a smaller cache means that memory is scarce
		a.recentBytes = recentBytes
	}
	return s
}

// ShrinkBuffers lowers the limits on changes in memory, so that tests reach with small requests the code for very large
// ones. It must be called before Open.
func (s *Store) ShrinkBuffers() {
	hubOf(s).Limits.Queue, hubOf(s).Limits.Tail = 32<<10, 16<<10
	applierOf(s).limits.firstBatch, applierOf(s).limits.laterBatches = 4<<10, 2<<10
}

// WaitsForRoom implements [storehooks.Waiter]. It returns the disk-full error while a
// write is waiting for disk space.
func (s *Store) WaitsForRoom() error {
	_, cause := engineOf(s).Room.Full()
	return cause
}

// Interrupt implements [storehooks.Waiter]. It makes writes stop waiting for disk
// space, except for writes of Pebble's manifest.
func (s *Store) Interrupt() { engineOf(s).Room.Close() }

// Open implements [statemachine.Machine]. The directory may be empty. Open does not
// load any keys, so the time that it takes hardly depends on their number. After a
// [statemachine.ErrDamaged], Open may be called again.
//
// The store relies on internals of Pebble. If the program was built with a version of Pebble that muster was not tested
// with, Open logs a warning. For another minor version it returns an error, unless a replace directive selects it.
func (s *Store) Open(dir string) (applied uint64, err error) {
	if err := engineOf(s).Open(dir, applierOf(s).attach); err != nil {
		return 0, err
	}
	st := engineOf(s).State()
	hubOf(s).Reset(st.Current)
	s.changed()
	return st.Applied, nil
}

// Apply implements [statemachine.Machine]. The result is a [Reply] for each entry that a
// caller on this member waits for, and nil for the others. If a command is refused, the
// reply contains the error. Readers see the changes of all entries at once.
func (s *Store) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	if err := engineOf(s).Writable(); err != nil {
		return nil, err
	}
	if err := engineOf(s).Room.Await(); err != nil { // a wait inside the engine could not be interrupted
		return nil, fmt.Errorf("kv: %w", err)
	}
	results, err := applierOf(s).apply(through, entries)
	if err == nil {
		err = s.resetRecent()
	}
	if err != nil {
		engineOf(s).Fail(err)
		return nil, engineOf(s).Failure()
	}
	s.preview.dropThrough(through)
	s.changed()
	return results, nil
}

// changed calls Options.OnChange.
func (s *Store) changed() {
	if s.opt.OnChange != nil {
		s.opt.OnChange()
	}
}

// resetRecent flushes the database and empties the cache of recently written keys, if the
// last Apply call had too many changes for that cache.
func (s *Store) resetRecent() error {
	a := applierOf(s)
	if !a.recent.Overflowed {
		return nil
	}
	if err := engineOf(s).Flush(a.database); err != nil {
		return err
	}
	most := a.recent.Limit
	a.recent = mvcc.NewRecent(a.database.State.Load().Applied, a.recentBytes)
	a.recent.Limit = most
	return nil
}

// Applied returns the index of the last applied log entry.
func (s *Store) Applied() uint64 { return engineOf(s).State().Applied }

// Revision returns the current revision, which is 1 before the first write, and the
// revision below which history is compacted, or 0 if there was no compaction. Both
// are 0 while the store is not open.
func (s *Store) Revision() (current, compacted int64) {
	d := engineOf(s).Live()
	if d == nil {
		return 0, 0
	}
	st := d.State.Load()
	return st.Current, max(st.Compacted, 0)
}

// Close implements [statemachine.Machine]. It waits for running reads, and flushes
// the database so that the next start has less of the log to apply. If the disk is
// full and the engine is writing its manifest, Close waits until there is space.
// Closing a closed store does nothing.
//
// A closed store still returns its last users, leases and quotas. A request that arrives during
// Close is therefore checked against the same permissions as before.
func (s *Store) Close() error {
	hubOf(s).Close()
	if engineOf(s).Live() == nil {
		return nil
	}
	err := engineOf(s).Close()
	*applierOf(s) = applier{store: s}
	s.alarms.Store(nil)
	return err
}
