package kv

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/kv/internal/engine"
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
	opt    Options
	engine *engine.Engine

	applier  applier // used only by the goroutine that calls Apply
	cached   cachedState
	hub      *watch.Hub
	counters opCounters

	backups   atomic.Int64  // number of backups so far
	hashing   chan struct{} // has a value while a hash is computed
	exporting chan struct{} // has a value while Export runs
}

// New returns a store that is not open yet.
func New(opt Options) *Store {
	opt = opt.withDefaults()
	s := &Store{opt: opt, hashing: make(chan struct{}, 1), exporting: make(chan struct{}, 1)}
	s.engine = engine.New(engine.Options{
		FS: opt.FS, CacheBytes: opt.CacheBytes, MemTableBytes: opt.MemTableBytes, Logger: opt.Logger, Fatal: opt.Fatal,
	})
	s.hub = watch.NewHub(s.engine)
	s.applier.cached, s.applier.hub, s.applier.counters = &s.cached, s.hub, &s.counters
	s.applier.limits, s.applier.onCommit = defaultBatchLimits(), s.opt.OnCommit
	s.cached.tokens = s.opt.Tokens
	return s
}

// WaitsForRoom implements [statemachine.Waiter]. It returns the disk-full error while a
// write is waiting for disk space.
func (s *Store) WaitsForRoom() error {
	_, cause := s.engine.Room.Full()
	return cause
}

// Interrupt implements [statemachine.Waiter]. It makes writes stop waiting for disk
// space, except for writes of Pebble's manifest.
func (s *Store) Interrupt() { s.engine.Room.Close() }

// Open implements [statemachine.Machine]. The directory may be empty. Open does not
// load any keys, so the time that it takes hardly depends on their number. After a
// [statemachine.ErrDamaged], Open may be called again.
func (s *Store) Open(dir string) (applied uint64, err error) {
	if err := s.engine.Open(dir, s.applier.attach); err != nil {
		return 0, err
	}
	st := s.engine.State()
	s.hub.Reset(st.Current)
	return st.Applied, nil
}

// Apply implements [statemachine.Machine]. The result is a [Reply] for each entry that a
// caller on this member waits for, and nil for the others. If a command is refused, the
// reply contains the error. Readers see the changes of all entries at once.
func (s *Store) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	if err := s.engine.Writable(); err != nil {
		return nil, err
	}
	if err := s.engine.Room.Await(); err != nil { // a wait inside the engine could not be interrupted
		return nil, fmt.Errorf("kv: %w", err)
	}
	results, err := s.applier.apply(through, entries)
	if err == nil {
		err = s.resetRecent()
	}
	if err != nil {
		s.engine.Fail(err)
		return nil, s.engine.Failure()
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
	h, err := s.engine.Acquire()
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
	st := s.engine.State()
	return st.Current, max(st.Compacted, 0)
}

// Close implements [statemachine.Machine]. It waits for running reads, and flushes
// the database so that the next start has less of the log to apply. If the disk is
// full and the engine is writing its manifest, Close waits until there is space.
// Closing a closed store does nothing.
func (s *Store) Close() error {
	s.hub.Close()
	if s.engine.Live() == nil {
		return nil
	}
	err := s.engine.Close()
	s.applier = applier{cached: &s.cached, hub: s.hub, counters: &s.counters}
	s.cached.alarms.Store(nil)
	s.cached.leases.replace(nil)
	s.cached.auth = nil
	return err
}
