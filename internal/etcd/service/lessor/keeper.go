package lessor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/statemachine"
)

const (
	checkInterval = 500 * time.Millisecond
	// firstCheck is the time until the next check after Nudge. The interval then doubles
	// up to checkInterval, because Node.Glance may show the new leader a little later.
	firstCheck      = 10 * time.Millisecond
	revokePerSecond = 1000 // maximum number of expired leases, as in etcd
	maxRevoking     = 64   // at the same time
)

// Node is the member on which a [Keeper] runs.
type Node interface {
	Propose(ctx context.Context, command []byte) (statemachine.Result, error)
	ReadIndex(ctx context.Context) (uint64, error)
	Glance() cluster.Glance
	Ask(ctx context.Context, to cluster.NodeID, request []byte) ([]byte, error)
}

// Store has the replicated leases.
type Store interface {
	FollowLeases(kv.LeaseFollower)
	Leases() []kv.Lease
}

// Config configures a [Keeper].
type Config struct {
	Node               Node
	Store              Store
	NoLeader           error         // the error to return if there is no leader
	RequestTimeout     time.Duration // default 7 s
	CheckpointInterval time.Duration // default DefaultCheckpointInterval
	Logger             *slog.Logger  // optional
}

// Keeper runs the [Lessor] of a member. If another member leads, it sends the requests
// to that member. Its methods may be called concurrently.
type Keeper struct {
	cfg     Config
	lessor  *Lessor
	forward forwarder
	nudged  chan struct{} // capacity 1

	ctx    context.Context
	cancel context.CancelFunc
	mu     sync.Mutex // held to add goroutines to group
	group  sync.WaitGroup

	revoking   atomic.Bool // a goroutine revokes expired leases
	confirming atomic.Bool // a goroutine asks a quorum in advance
}

// NewKeeper returns a Keeper that has not been started.
func NewKeeper(cfg Config) *Keeper {
	cfg.RequestTimeout = cmp.Or(cfg.RequestTimeout, 7*time.Second)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{cfg: cfg, lessor: New(Options{CheckpointInterval: cfg.CheckpointInterval}), nudged: make(chan struct{}, 1)}
	k.ctx, k.cancel = context.WithCancel(context.Background())
	return k
}

// Start starts the keeper. The node need not be in a cluster yet.
func (k *Keeper) Start() { k.spawn(k.run) }

// Close stops the keeper and waits for its goroutines. The leases stay as they are.
func (k *Keeper) Close() {
	k.mu.Lock()
	k.cancel()
	k.mu.Unlock()
	k.group.Wait()
	k.cfg.Store.FollowLeases(nil)
	_, _ = k.lessor.SetLeader(0, false)
}

// spawn runs f in a goroutine, unless the keeper is closed.
func (k *Keeper) spawn(f func()) (ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ctx.Err() != nil {
		return false
	}
	k.group.Go(f)
	return true
}

// Nudge makes the keeper check now whether the leader has changed, instead of at its
// next periodic check.
func (k *Keeper) Nudge() {
	select {
	case k.nudged <- struct{}{}:
	default:
	}
}

func (k *Keeper) run() {
	interval := firstCheck
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for {
		k.check()
		timer.Reset(interval)
		select {
		case <-k.ctx.Done():
			return
		case <-k.nudged:
			interval = firstCheck
		case <-timer.C:
			interval = min(2*interval, checkInterval)
		}
	}
}

// check starts tracking lease expiry if this member has become the leader, and revokes
// expired leases while the member leads.
func (k *Keeper) check() {
	now := k.leadership()
	takeOver, err := k.lessor.SetLeader(now.Term, now.Leads)
	if takeOver != nil {
		if err = k.propose(k.ctx, takeOver); err == nil {
			k.lessor.TakeOver(now.Term, k.cfg.Store)
		}
	}
	if err != nil {
		k.cfg.Logger.Debug("could not take over the leases; trying again", "term", now.Term, "err", err)
	}
	k.revokeExpired()
	k.writeCheckpoints()
}

func (k *Keeper) leadership() Leadership {
	g := k.cfg.Node.Glance()
	return Leadership{Term: g.Term, Leads: g.Leader != 0 && g.Leader == g.Self, Applied: g.Applied >= g.Committed}
}

func (k *Keeper) propose(ctx context.Context, command []byte) error {
	ctx, cancel := context.WithTimeout(ctx, k.cfg.RequestTimeout)
	defer cancel()
	result, err := k.cfg.Node.Propose(ctx, command)
	if err != nil {
		return err
	}
	reply, ok := result.(kv.Reply)
	if !ok {
		return fmt.Errorf("a lease command returned the unexpected type %T", result)
	}
	return reply.Err
}

// revokeExpired starts to revoke expired leases, unless the previous batch is still
// being revoked.
func (k *Keeper) revokeExpired() {
	if k.revoking.Load() {
		return
	}
	ids, term := k.lessor.Expired(int(revokePerSecond * checkInterval / time.Second))
	if len(ids) == 0 {
		return
	}
	k.revoking.Store(true)
	k.group.Go(func() {
		defer k.revoking.Store(false)
		var group sync.WaitGroup
		defer group.Wait()
		slots := make(chan struct{}, maxRevoking)
		for _, id := range ids {
			slots <- struct{}{}
			group.Go(func() {
				defer func() { <-slots }()
				k.revoke(term, id)
			})
		}
	})
}

func (k *Keeper) revoke(term uint64, id int64) {
	if k.lessor.Term() != term || k.ctx.Err() != nil {
		return
	}
	command, err := kv.EncodeLeaseExpiry(term, id)
	if err == nil {
		err = k.propose(k.ctx, command)
	}
	if err != nil && !errors.Is(err, kv.ErrLeaseNotFound) {
		k.cfg.Logger.Debug("could not revoke an expired lease; trying again", "lease", fmt.Sprintf("%016x", id), "err", err)
	}
}

// writeCheckpoints records the remaining time of long leases.
func (k *Keeper) writeCheckpoints() {
	for {
		r, term, seq := k.lessor.Checkpoints()
		if r == nil {
			return
		}
		command, err := kv.EncodeLeaseCheckpoint(term, seq, r)
		if err == nil {
			err = k.propose(k.ctx, command)
		}
		if err != nil {
			k.cfg.Logger.Debug("could not write a lease checkpoint", "leases", len(r.Checkpoints), "err", err)
			return
		}
	}
}
