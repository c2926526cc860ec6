package kv

import (
	"context"
	"log/slog"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// These errors reject a request. Compare with [errors.Is].
var (
	ErrCompacted = kv.ErrCompacted // the revision is compacted
	ErrFutureRev = kv.ErrFutureRev // the revision does not exist yet
	ErrClosed    = kv.ErrClosed    // the store has not been opened, or is closed
)

// Options configure a [Store]. The zero value is ready to use.
type Options struct {
	CacheBytes int64        // size up to which the cache in memory grows; 0: 128 MiB
	Logger     *slog.Logger // nil: warnings and errors go to slog.Default
	TempDir    string       // for the temporary files of [Store.Export]; "": the store's own directory

	// BlobFiles makes this member keep values of 1 KiB or more in separate files, which needs less CPU time and fewer
	// disk writes. It is store format 2 of the server, and uses a feature that is experimental in Pebble, the storage
	// engine. Each member may use its own setting, and change it at any start.
	BlobFiles bool
}

// Store is the key-value store. It implements [statemachine.Machine] and [statemachine.Verifier], whose methods only
// the node calls. The program may call the others from any goroutine.
type Store struct {
	// The file "program" of a data directory records the import path and the name of this type, so neither may change.
	machine
	store *kv.Store
}

// machine has the methods of the store that the node calls.
type machine interface {
	statemachine.Machine
	statemachine.Verifier
	storehooks.Copier
	storehooks.Jumper
	storehooks.Preparer
	storehooks.Sized
	storehooks.Waiter
}

// New returns a store that is not open yet. It can be opened only once.
func New(opt Options) *Store {
	store := kv.New(kv.Options{CacheBytes: opt.CacheBytes, Logger: opt.Logger, TempDir: opt.TempDir, BlobFiles: opt.BlobFiles})
	return &Store{store, store}
}

// Range executes a range request, which must have passed [Check]. It sees one revision, and doesn't block writes. The
// errors are [ErrFutureRev], [ErrCompacted], [ErrClosed], and those of ctx and of the disk.
func (s *Store) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.store.Range(ctx, r)
}

// ReadTxn is like [Store.Range] for a transaction without puts and deletes.
func (s *Store) ReadTxn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return s.store.ReadTxn(ctx, r)
}

// Revision returns the current revision, which is 1 before the first write, and the revision below which history is
// compacted, or 0. Both are 0 while the store is not open.
func (s *Store) Revision() (current, compacted int64) { return s.store.Revision() }

// Hash returns a checksum of the replicated state, and the current revision. Members that have applied the same
// commands return the same checksum. Hash reads the whole store.
func (s *Store) Hash(ctx context.Context) (sum uint32, revision int64, err error) {
	return s.store.Hash(ctx)
}

// Apply implements [statemachine.Machine]. The result is a [Reply] for each entry that a caller on this member waits
// for, and nil for the others.
func (s *Store) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	results, err := s.store.Apply(through, entries)
	for i, result := range results {
		if reply, ok := result.(kv.Reply); ok {
			results[i] = Reply(reply)
		}
	}
	return results, err
}
