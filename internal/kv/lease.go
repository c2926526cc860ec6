package kv

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Lease is the replicated state of a lease.
type Lease = etcdsnap.Lease

// LeaseFollower is notified of lease changes in log order. LeasesReplaced is called just before its change becomes
// visible to readers, and the other methods afterward. Calls are serialized, and come from Apply's goroutine or from
// FollowLeases. They run under a lock, so they must not block or call the store.
type LeaseFollower interface {
	LeaseGranted(Lease)
	LeaseNoted(Lease) // Remaining was recorded
	LeaseGone(id int64)
	LeasesReplaced([]Lease) // a snapshot was restored
}

// leases holds the leases in memory, as of the last completed Apply call.
type leases struct {
	mu        sync.RWMutex
	byID      map[int64]Lease
	published leaseOrder    // order, as of byID
	follower  LeaseFollower // may be nil

	// Only the applier uses these fields.
	order       leaseOrder         // of the last checkpoint; see leaseTermKey
	changes     []leaseChange      // of the current Apply call
	changedKeys map[int64][]string // by lease: attachment records that the current Apply call has written, possibly with duplicates
}

// leaseOrder orders lease checkpoints, the commands by which a leader records the remaining time of leases. It holds
// the leader's term, and the sequence number of the checkpoint within that term.
type leaseOrder struct{ term, seq uint64 }

// follows reports whether the lease checkpoint o may be applied after the checkpoint last.
func (o leaseOrder) follows(last leaseOrder) bool {
	return o.term > last.term || o.term == last.term && o.seq > last.seq
}

// leaseChange is a new state of a lease.
type leaseChange struct {
	Lease
	notify func(LeaseFollower, Lease) // nil: the lease is gone
}

// Lease returns the lease with this ID, if it exists.
func (s *Store) Lease(id int64) (Lease, bool) {
	l := &s.leases
	l.mu.RLock()
	defer l.mu.RUnlock()
	lease, ok := l.byID[id]
	return lease, ok
}

// Leases returns all leases, sorted by ID.
func (s *Store) Leases() []Lease {
	l := &s.leases
	l.mu.RLock()
	list := l.unsorted()
	l.mu.RUnlock() // the applier must not wait for the sorting
	return sortByID(list)
}

func (l *leases) list() []Lease { return sortByID(l.unsorted()) }

func (l *leases) unsorted() []Lease {
	return slices.AppendSeq(make([]Lease, 0, len(l.byID)), maps.Values(l.byID))
}

func sortByID(list []Lease) []Lease {
	slices.SortFunc(list, func(a, b Lease) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// FollowLeases calls f.LeasesReplaced with all leases, and then notifies f of every
// change. f replaces the previously registered [LeaseFollower]; nil unregisters it.
func (s *Store) FollowLeases(f LeaseFollower) {
	l := &s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	l.follower = f
	if f != nil {
		f.LeasesReplaced(l.list())
	}
}

// EachLeaseKey calls visit for each key that is attached to a lease, in sorted order. The key is valid only during the
// call. EachLeaseKey stops at the first error of visit, or when ctx ends, and returns that error.
func (s *Store) EachLeaseKey(ctx context.Context, id int64, visit func(key []byte) error) error {
	lower, upper := mvcc.AttachmentBounds(id)
	return s.eachAttachment(ctx, lower, upper, func(_ int64, key []byte) error { return visit(key) })
}

// EachLeasedKey is like [Store.EachLeaseKey] for all leases, one lease after another.
func (s *Store) EachLeasedKey(ctx context.Context, visit func(lease int64, key []byte) error) error {
	lower, upper := mvcc.AllAttachmentBounds()
	return s.eachAttachment(ctx, lower, upper, visit)
}

func (s *Store) eachAttachment(ctx context.Context, lower, upper []byte, visit func(int64, []byte) error) error {
	return readView(s, func(v *engine.View) error {
		visited := 0
		return engine.Scan(v.DB, lower, upper, func(attachment, _ []byte) error {
			key, err := mvcc.AttachedKey(attachment)
			if visited++; err == nil && visited%mvcc.WorkPerYield == 0 {
				err = fair.Yield(ctx)
			}
			if err != nil {
				return err
			}
			return visit(int64(binary.BigEndian.Uint64(attachment[1:])), key) // see mvcc.AppendAttachment
		})
	})
}

// CountLeaseKeys returns the number of keys that are attached to a lease. It stops counting at limit, which must be
// positive.
func (s *Store) CountLeaseKeys(id int64, limit int) (n int, err error) {
	err = readView(s, func(v *engine.View) error {
		lower, upper := mvcc.AttachmentBounds(id)
		return mvcc.VisitEntries(v.DB, lower, upper, func(it *pebble.Iterator) (bool, error) {
			n++
			it.Next()
			return n < limit, nil
		})
	})
	return n, err
}

// leaseTermKey returns the Pebble key that stores the Raft term and the sequence number of the last lease checkpoint,
// in 8 bytes each. Lease commands from leaders of earlier terms, and earlier checkpoints, are refused.
func leaseTermKey() []byte { return mvcc.MetaKey("lease-term") }

// eachLease visits the stored leases.
func eachLease(r pebble.Reader, visit func(Lease)) error {
	lower, upper := mvcc.LeaseBounds()
	return engine.Scan(r, lower, upper, func(key, stored []byte) error {
		l, err := mvcc.DecodeLease(key, stored)
		visit(l)
		return err
	})
}

// loadLeases reads the leases of a database that is being opened.
func (a *applier) loadLeases(d *engine.Database) error {
	byID := map[int64]Lease{}
	if err := eachLease(d.DB, func(l Lease) { byID[l.ID] = l }); err != nil {
		return err
	}
	stored, ok, err := engine.Get(d.DB, leaseTermKey())
	if err != nil {
		return err
	}
	var order leaseOrder
	if ok {
		if len(stored) != 16 {
			return fmt.Errorf("damaged store: the record of the lease term has %d bytes, want 16", len(stored))
		}
		order = leaseOrder{binary.BigEndian.Uint64(stored), binary.BigEndian.Uint64(stored[8:])}
	}
	l := &a.store.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byID, l.changes, l.order, l.published = byID, nil, order, order
	if l.follower != nil {
		l.follower.LeasesReplaced(l.list())
	}
	return nil
}

// publish makes the lease changes of the current Apply call visible to readers, and
// reports them to the registered [LeaseFollower], if any.
func (l *leases) publish() {
	if len(l.changes) == 0 && l.published == l.order {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.published = l.order
	for _, c := range l.changes {
		if c.notify == nil {
			delete(l.byID, c.ID)
		} else {
			l.byID[c.ID] = c.Lease
		}
		switch {
		case l.follower == nil:
		case c.notify == nil:
			l.follower.LeaseGone(c.ID)
		default:
			c.notify(l.follower, c.Lease)
		}
	}
	l.changes = l.changes[:0]
}

// addChangedKey records that the current Apply call has attached a key to the given lease, or detached it. The
// attachment argument is the Pebble key of the record that links key and lease.
func (l *leases) addChangedKey(id int64, attachment string) {
	if l.changedKeys == nil {
		l.changedKeys = map[int64][]string{}
	}
	l.changedKeys[id] = append(l.changedKeys[id], attachment)
}

// changedKeysOf returns the Pebble keys of the lease's attachment records that changed in the current Apply call,
// sorted and deduplicated.
func (l *leases) changedKeysOf(id int64) []string {
	keys := l.changedKeys[id]
	if len(keys) == 0 {
		return nil
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	l.changedKeys[id] = keys
	return keys
}
