package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/kv/internal/watch"
	"github.com/musterhq/muster/statemachine"
)

var (
	_ statemachine.Machine  = (*Store)(nil)
	_ statemachine.Preparer = (*Store)(nil)
	_ statemachine.Sized    = (*Store)(nil)
	_ statemachine.Verifier = (*Store)(nil)
	_ statemachine.Waiter   = (*Store)(nil)
)

// Store is the key-value store. The methods of [statemachine.Machine] except
// Durable must be called by one goroutine at a time. All other methods may be
// called by any goroutine at any time.
type Store struct {
	opt   Options
	purge purgeLimits
	dir   string        // set by Open
	cache *pebble.Cache // set by Open

	applier  applier // used only by the goroutine that calls Apply
	cached   cachedState
	hub      *watch.Hub
	counters opCounters

	mu   sync.RWMutex
	live *database // the current database; nil while the store is not open

	backups   atomic.Int64   // number of backups so far
	hashing   chan struct{}  // has a value while a hash is computed
	exporting chan struct{}  // has a value while Export runs
	retired   sync.WaitGroup // databases that Restore has replaced and that still have readers

	room       *diskio.Room  // makes writers wait while the disk is full
	retryAt    atomic.Int64  // time before which failed background work is not retried, in Unix nanoseconds
	retryDelay time.Duration // see defaultRetryDelay
	closing    chan struct{} // closed by Close

	failOnce sync.Once
	failed   chan struct{} // closed once failErr is set
	failErr  error
	damaged  chan error // receives failErr if it is caused by damage
}

// New returns a store that is not open yet.
func New(opt Options) *Store {
	s := &Store{
		opt: opt.withDefaults(), purge: defaultPurgeLimits(),
		failed: make(chan struct{}), hashing: make(chan struct{}, 1), exporting: make(chan struct{}, 1),
		room: diskio.NewRoom(), retryDelay: defaultRetryDelay, closing: make(chan struct{}),
		damaged: make(chan error, 1),
	}
	s.hub = watch.NewHub(s.acquireForWatch)
	s.applier.cached, s.applier.hub, s.applier.counters = &s.cached, s.hub, &s.counters
	s.applier.limits, s.applier.onCommit = defaultBatchLimits(), s.opt.OnCommit
	s.cached.tokens = s.opt.Tokens
	return s
}

// fail stops the store permanently, because failed writes must not be repeated.
func (s *Store) fail(err error) {
	s.failOnce.Do(func() {
		s.failErr = err
		close(s.failed)
		if errors.Is(err, statemachine.ErrDamaged) {
			s.damaged <- err
		}
	})
}

// failure returns the error that stopped the store, or nil.
func (s *Store) failure() error {
	select {
	case <-s.failed:
		return fmt.Errorf("kv: store %s stopped: %w", s.dir, s.failErr)
	default:
		return nil
	}
}

// WaitsForRoom implements [statemachine.Waiter]. It returns the disk-full error while a
// write is waiting for disk space.
func (s *Store) WaitsForRoom() error {
	_, cause := s.room.Full()
	return cause
}

// Interrupt implements [statemachine.Waiter]. It makes writes stop waiting for disk
// space, except for writes of Pebble's manifest.
func (s *Store) Interrupt() { s.room.Close() }

// Open implements [statemachine.Machine]. The directory may be empty. Open does not
// load any keys, so the time that it takes hardly depends on their number. After a
// [statemachine.ErrDamaged], Open may be called again.
func (s *Store) Open(dir string) (applied uint64, err error) {
	if s.dir != "" {
		return 0, errors.New("kv: a store can be opened only once: create another with kv.New")
	}
	s.dir = dir
	defer func() {
		if IsDamage(err) {
			err = s.resetAfterDamage(err)
		}
	}()
	name, err := s.findCurrent()
	if err != nil {
		return 0, fmt.Errorf("kv: open store %s: %w", dir, err)
	}
	s.cache = pebble.NewCache(s.opt.CacheBytes)
	d, err := s.openDatabase(name)
	if err != nil {
		s.cache.Unref()
		return 0, fmt.Errorf("kv: %w", err)
	}
	if err := s.removeUnfinished(d); err != nil {
		s.cache.Unref()
		return 0, errors.Join(fmt.Errorf("kv: %w", err), d.db.Close())
	}
	if err := s.applier.attach(d); err != nil {
		s.cache.Unref()
		return 0, errors.Join(fmt.Errorf("kv: open database %s: %w", s.path(name), err), d.db.Close())
	}
	s.startPurge(d)
	s.setLive(d)
	s.hub.Reset(d.state.Load().current)
	s.room.Begin()
	return d.state.Load().applied, nil
}

// resetAfterDamage makes a store whose Open has failed usable for another Open, and returns the
// error for the caller.
func (s *Store) resetAfterDamage(err error) error {
	if IsDamage(s.failErr) {
		err = s.failErr // it names the file
	}
	err = readError(s.dir, err)
	s.dir, s.failOnce, s.failErr = "", sync.Once{}, nil
	s.failed, s.damaged = make(chan struct{}), make(chan error, 1)
	return err
}

// Apply implements [statemachine.Machine]. The result is a [Reply] for each entry that a
// caller on this member waits for, and nil for the others. If a command is refused, the
// reply contains the error. Readers see the changes of all entries at once.
func (s *Store) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	if err := s.failure(); err != nil {
		return nil, err
	}
	if s.live == nil {
		return nil, ErrClosed
	}
	if err := s.room.Await(); err != nil { // a wait inside the engine could not be interrupted
		return nil, fmt.Errorf("kv: %w", err)
	}
	results, err := s.applier.apply(through, entries)
	if err == nil {
		err = s.resetRecent()
	}
	if err != nil {
		s.fail(err)
		return nil, s.failure()
	}
	return results, nil
}

// Range executes a range request as of one revision, concurrently with Apply. The
// request must have passed [Check]. The errors are [ErrFutureRev], [ErrCompacted],
// [ErrClosed], and those of ctx and of the disk.
func (s *Store) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.RangeWithin(ctx, r, math.MaxInt64)
}

// RangeWithin is like [Store.Range], but allocates at most about maxBytes. If the request
// needs more, it returns a [*SizeError].
func (s *Store) RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	var resp *pb.RangeResponse
	err := s.read(func(v *view) (err error) {
		v.memory.limit = maxBytes
		resp, err = v.rangeKeys(ctx, r)
		if err == nil && v.memory.exceeded() {
			resp = nil
			return v.memory.err() // not counted, because the caller repeats the request
		}
		s.counters.ranges.Add(1)
		return err
	})
	return resp, err
}

// ReadTxn executes a transaction without puts and deletes as of one revision,
// concurrently with Apply. The errors are those of Range.
func (s *Store) ReadTxn(ctx context.Context, t *pb.TxnRequest) (*pb.TxnResponse, error) {
	return s.ReadTxnWithin(ctx, t, math.MaxInt64)
}

// ReadTxnWithin is like [Store.ReadTxn], but allocates at most about maxBytes. If the
// request needs more, it returns a [*SizeError].
func (s *Store) ReadTxnWithin(ctx context.Context, t *pb.TxnRequest, maxBytes int64) (*pb.TxnResponse, error) {
	var resp *pb.TxnResponse
	err := s.read(func(v *view) error {
		v.memory.limit = maxBytes
		b, err := v.chooseBranch(t)
		if err != nil {
			return err
		}
		resp, err = v.readTxn(ctx, b)
		if err = cmp.Or(err, v.memory.err()); err != nil {
			return err
		}
		resp.Header.Revision = v.rev
		s.counters.addTxn(b)
		s.counters.ranges.Add(uint64(len(b.operations())))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// read calls f with a view of the current revision.
func (s *Store) read(f func(*view) error) (err error) {
	h, err := s.acquire()
	if err != nil {
		return err
	}
	v := readView(h)
	defer func() { err = cmp.Or(err, v.release()) }()
	return f(v)
}

// Revision returns the current revision, which is 1 before the first write, and the
// revision below which history is compacted, or 0 if there was no compaction. Both
// are 0 while the store is not open.
func (s *Store) Revision() (current, compacted int64) {
	h, err := s.acquire()
	if err != nil {
		return 0, 0
	}
	defer h.release()
	st := h.state.Load()
	return st.current, max(st.compacted, 0)
}

// Close implements [statemachine.Machine]. It waits for running reads, and flushes
// the database so that the next start has less of the log to apply. If the disk is
// full and the engine is writing its manifest, Close waits until there is space.
// Closing a closed store does nothing.
func (s *Store) Close() error {
	d := s.setLive(nil)
	s.hub.Close()
	s.retired.Wait()
	if d == nil {
		return nil
	}
	d.readers.Wait()
	d.purger.stop()
	ferr := s.flush(d)
	if diskio.IsFull(ferr) {
		ferr = nil // nothing is lost: the log still has everything that was not flushed
	}
	s.room.Close()
	close(s.closing)
	err := d.db.Close()
	s.cache.Unref()
	s.applier = applier{cached: &s.cached, hub: s.hub, counters: &s.counters}
	s.cached.alarms.Store(nil)
	s.cached.leases.replace(nil)
	s.cached.auth = nil
	return errors.Join(ferr, err)
}
