package lessor

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// maxStep caps the time deducted from leases between two clock readings, even if the process was paused for longer.
	maxStep = time.Second
	// maxQuorumWait caps the TTL that leases lose while the leader waits for a quorum.
	maxQuorumWait = 200 * time.Millisecond
	// revokeRetry is the time after which the revocation of an expired lease is retried, as in etcd.
	revokeRetry = 3 * time.Second
	// DefaultCheckpointInterval is the default time between checkpoints of a lease, as in etcd. A lease that expires
	// within one interval is not checkpointed.
	DefaultCheckpointInterval = 5 * time.Minute
	// maxCheckpoints is the maximum number of leases in one command, as in etcd.
	maxCheckpoints = 1000
)

// Lessor counts the remaining time of all leases while its member leads. Its methods
// may be called concurrently.
type Lessor struct {
	clock              func() time.Time
	wallClock          func() time.Time // also advances while the machine sleeps
	checkpointInterval time.Duration
	grace              time.Duration
	maxAge             time.Duration
	added              chan struct{} // notified when a lease is added
	expired            atomic.Uint64 // leases that were revoked after their time had run out

	mu           sync.Mutex
	electedTerm  uint64 // the last term that the member leads or led
	electedAt    time.Time
	confirmation confirmation
	pausedAt     time.Time // time after this doesn't count for leases; zero unless the leader waits for a quorum

	// renewedEarly holds the leases that this member renewed between winning renewedTerm and calling TakeOver. TakeOver
	// gives them their full TTL instead of the checkpointed remainder.
	renewedEarly map[int64]bool
	renewedTerm  uint64

	term     uint64           // for which the leases were taken over
	leases   map[int64]*lease // nil if they were not taken over
	clockAt  time.Time        // when the clock was read last
	now      time.Duration    // time that has counted since the leases were taken over
	graceEnd time.Duration
	seq      uint64 // number of the last checkpoint command
	expiring queue  // by the time to revoke the lease
	aging    queue  // by the time of the next checkpoint
}

// lease is a lease whose expiry the leader tracks. Times are values of Lessor.now.
type lease struct {
	id, ttl       int64
	deadline      time.Duration
	renewed       time.Duration // orders leases with the same deadline
	revoking      bool          // was returned by NextExpired
	granted       bool          // granted since the leases were taken over
	checkpoint    int64         // remaining seconds that are recorded; 0 if none are
	checkpointSeq uint64        // the last checkpoint command with this lease, unless it was reset
	position      [2]position   // in the queues
}

// Options configures a Lessor. Zero values are the defaults.
type Options struct {
	Clock              func() time.Time // monotonic; default time.Now
	CheckpointInterval time.Duration    // default DefaultCheckpointInterval
	Grace              time.Duration    // the same on all members; default DefaultGrace
	MaxAge             time.Duration    // of a confirmation; at most three quarters of Grace; default DefaultMaxAge
}

// New returns a Lessor that has no leases.
func New(o Options) *Lessor {
	l := &Lessor{
		clock: o.Clock,
		grace: cmp.Or(o.Grace, DefaultGrace), maxAge: cmp.Or(o.MaxAge, DefaultMaxAge),
		checkpointInterval: cmp.Or(o.CheckpointInterval, DefaultCheckpointInterval),
		expiring:           queue{which: 0}, aging: queue{which: 1},
		added: make(chan struct{}, 1),
	}
	if l.clock == nil {
		l.clock = time.Now
	}
	l.wallClock = func() time.Time { return l.clock().Round(0) }
	return l
}

// SetLeader tells the lessor whether the member leads, and in which term. If the
// member leads but does not track lease expiry yet, SetLeader returns a command to
// propose. Call TakeOver when the command has been applied and the member still leads
// in that term.
func (l *Lessor) SetLeader(term uint64, leads bool) (command []byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if leads && term != l.electedTerm {
		l.electedTerm, l.electedAt = term, l.clock()
	}
	if !leads || term != l.term {
		l.term = 0
		l.clearLocked()
	}
	if !leads || l.term != 0 {
		return nil, nil
	}
	l.seq++
	return kv.EncodeLeaseCheckpoint(term, l.seq, nil)
}

// TakeOver starts tracking the expiry of all leases in s. term is the term in which
// this member leads.
func (l *Lessor) TakeOver(term uint64, s Store) {
	l.mu.Lock()
	l.term = term
	l.clearLocked()
	l.mu.Unlock()
	s.FollowLeases(l) // calls LeasesReplaced
}

func (l *Lessor) clearLocked() { l.leases, l.expiring.list, l.aging.list = nil, nil, nil }

// Term returns the term in which this lessor tracks lease expiry, as set by TakeOver,
// or 0 if it is not tracking expiry.
func (l *Lessor) Term() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leases == nil {
		return 0
	}
	return l.term
}

// LeasesReplaced implements kv.LeaseFollower.
func (l *Lessor) LeasesReplaced(all []kv.Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == 0 {
		return
	}
	if l.leases == nil { // the call from TakeOver
		l.now, l.clockAt, l.graceEnd = 0, l.clock(), l.grace
		if l.electedTerm == l.term {
			l.graceEnd = max(l.grace-l.clockAt.Sub(l.electedAt), 0)
		}
	}
	l.clearLocked()
	l.leases = make(map[int64]*lease, len(all))
	l.readClockLocked()
	for _, x := range all {
		l.addLocked(x, false)
		if l.renewedTerm == l.term && l.renewedEarly[x.ID] { // the reset of its checkpoint may not be applied yet
			l.extendLocked(l.leases[x.ID], x.TTL, 0)
		}
	}
	l.renewedEarly = nil
}

// LeaseGranted implements kv.LeaseFollower.
func (l *Lessor) LeaseGranted(x kv.Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leases != nil {
		l.readClockLocked()
		l.addLocked(x, true)
	}
}

// LeaseNoted implements kv.LeaseFollower.
func (l *Lessor) LeaseNoted(x kv.Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.leases[x.ID]; e != nil {
		e.checkpoint = x.Remaining
	}
}

// LeaseGone implements kv.LeaseFollower.
func (l *Lessor) LeaseGone(id int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.leases[id]; e != nil {
		if e.revoking {
			l.expired.Add(1)
		}
		delete(l.leases, id)
		l.expiring.remove(e)
		l.aging.remove(e)
	}
}

// addLocked adds a lease with its whole TTL, or with the remaining time of its
// checkpoint. The granted flag is true if the lease was granted under this leader, and
// so needs no grace period.
func (l *Lessor) addLocked(x kv.Lease, granted bool) {
	e := &lease{id: x.ID, ttl: x.TTL, checkpoint: x.Remaining, granted: granted, position: [2]position{{index: -1}, {index: -1}}}
	l.leases[x.ID] = e
	l.extendLocked(e, cmp.Or(x.Remaining, x.TTL), 0)
	wait.Notify(l.added)
}

// awaitLease waits for a lease to be added, or for ctx to end. It returns at once if the lessor already has leases or
// is not tracking expiry.
func (l *Lessor) awaitLease(ctx context.Context) {
	l.mu.Lock()
	none := l.leases != nil && len(l.leases) == 0
	l.mu.Unlock()
	if none {
		select {
		case <-l.added: // an old notification only causes one more check
		case <-ctx.Done():
		}
	}
}

// extendLocked sets lease e to expire in the given number of seconds. For a lease inherited from an earlier leader, the
// countdown starts only after the grace period. nth is e's position in a batch of renewals, and breaks ties when leases
// are listed.
func (l *Lessor) extendLocked(e *lease, seconds int64, nth int) {
	from := l.now
	if !e.granted {
		from = max(l.now, l.graceEnd)
	}
	e.deadline, e.renewed = from+time.Duration(seconds)*time.Second, l.now+time.Duration(nth)
	l.expiring.set(e, e.deadline)
	if e.position[l.aging.which].index < 0 {
		l.scheduleCheckpointLocked(e)
	}
}

func (l *Lessor) scheduleCheckpointLocked(e *lease) {
	if e.deadline-l.now > l.checkpointInterval {
		l.aging.set(e, l.now+l.checkpointInterval)
	}
}

// readClockLocked advances l.now by the time elapsed since the previous call, but by
// no more than maxStep and not beyond l.pausedAt, and returns l.now.
func (l *Lessor) readClockLocked() time.Duration {
	at := l.clock()
	elapsed := at.Sub(l.clockAt)
	if !l.pausedAt.IsZero() {
		elapsed = min(elapsed, l.pausedAt.Sub(l.clockAt))
	}
	l.now += min(max(elapsed, 0), maxStep)
	l.clockAt = at
	return l.now
}

// awaitQuorum calls confirm, which asks a quorum whether this member still leads, and returns its error. Clients can't
// renew their leases meanwhile, so the lease clock is paused if the call takes longer than maxQuorumWait. If there are
// no leases, awaitQuorum returns nil without calling confirm.
func (l *Lessor) awaitQuorum(confirm func() error) error {
	l.mu.Lock()
	if len(l.leases) == 0 {
		l.mu.Unlock()
		return nil
	}
	l.pausedAt = l.clock().Add(maxQuorumWait)
	l.mu.Unlock()

	err := confirm()

	l.mu.Lock()
	defer l.mu.Unlock()
	l.readClockLocked()
	l.pausedAt = time.Time{}
	return err
}

// AnyExpired returns the lessor's current time, and reports whether any lease is due to be revoked.
func (l *Lessor) AnyExpired() (now time.Duration, expired bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now = l.readClockLocked()
	return now, l.expiring.due(now) != nil
}

// NextExpired returns a lease that had expired by the cutoff, a time from [Lessor.AnyExpired]. If the lease isn't
// revoked after a while, a later call returns it a second time, with again set to true.
func (l *Lessor) NextExpired(cutoff time.Duration) (id int64, again, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.expiring.due(min(cutoff, l.now)) // l.now starts again at 0 if the leases are taken over again
	if e == nil {
		return 0, false, false
	}
	again, e.revoking = e.revoking, true
	l.expiring.set(e, l.now+revokeRetry)
	return e.id, again, true
}

// Checkpoints returns up to 1000 due lease checkpoints (records of remaining TTLs), or nil. The caller encodes the
// results with kv.EncodeLeaseCheckpoint and proposes the command. Since it may be applied at any time, the leases count
// as checkpointed immediately, and their next renewal must clear the checkpoint.
func (l *Lessor) Checkpoints() (r *pb.LeaseCheckpointRequest, term, seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.readClockLocked()
	var all []*pb.LeaseCheckpoint
	for len(all) < maxCheckpoints {
		e := l.aging.due(now)
		if e == nil {
			break
		}
		l.aging.remove(e)
		l.scheduleCheckpointLocked(e)
		if left := int64(math.Ceil((e.deadline - now).Seconds())); left > 0 && left < e.ttl {
			e.checkpointSeq = l.seq + 1
			all = append(all, &pb.LeaseCheckpoint{ID: e.id, Remaining_TTL: left})
		}
	}
	if len(all) == 0 {
		return nil, l.term, l.seq
	}
	l.seq++
	return &pb.LeaseCheckpointRequest{Checkpoints: all}, l.term, l.seq
}

// Leases returns the IDs of all leases, in the order in which they expire. ok is false
// if this lessor is not tracking lease expiry (see TakeOver).
func (l *Lessor) Leases() (ids []int64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range slices.SortedFunc(maps.Values(l.leases), func(a, b *lease) int {
		return cmp.Or(cmp.Compare(a.deadline, b.deadline), cmp.Compare(a.renewed, b.renewed), cmp.Compare(a.id, b.id))
	}) {
		ids = append(ids, e.id)
	}
	return ids, l.leases != nil
}

// Remaining returns a lease's remaining time, which is negative after expiry, and its
// granted TTL in seconds. The outcome is Found, NotFound, or Retry if this lessor is
// not tracking lease expiry in the given term.
func (l *Lessor) Remaining(term uint64, id int64) (left time.Duration, ttl int64, o Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leases == nil || l.term != term {
		return 0, 0, Retry
	}
	now := l.readClockLocked()
	e := l.leases[id]
	if e == nil {
		return 0, 0, NotFound
	}
	return min(e.deadline-now, time.Duration(e.ttl)*time.Second), e.ttl, Found
}
