package lessor

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

const (
	checkInterval = 500 * time.Millisecond
	maxCommitting = 64 // maximum number of resets of checkpoints in flight
)

// Store has the replicated leases.
type Store interface {
	FollowLeases(kv.LeaseFollower)
}

// Config configures a [Keeper].
type Config struct {
	Node               service.Node
	Store              *kv.Store
	RequestTimeout     time.Duration
	CheckpointInterval time.Duration // default DefaultCheckpointInterval
	Logger             *slog.Logger

	// Stopping is closed when the member no longer accepts renewals from clients. It may be nil.
	Stopping <-chan struct{}
}

// Keeper runs a member's [Lessor]. On a follower, it forwards lease requests to the leader. It is safe for concurrent
// use.
type Keeper struct {
	cfg     Config
	lessor  *Lessor
	forward forwarder
	leader  wait.Polled[cluster.NodeID]

	askingLeft *semaphore.Weighted // see maxAskingLeft

	ctx    context.Context
	cancel context.CancelFunc
	mu     sync.Mutex // held to add goroutines to group
	group  sync.WaitGroup

	confirming atomic.Bool  // a goroutine asks a quorum in advance
	resetting  atomic.Int32 // goroutines that reset checkpoints
	renewed    atomic.Uint64
}

// NewKeeper returns a Keeper, which starts working when the service from [Keeper.Service] runs.
func NewKeeper(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, lessor: New(Options{CheckpointInterval: cfg.CheckpointInterval})}
	k.leader.Read = func() cluster.NodeID { return k.glance().Leader }
	k.askingLeft = semaphore.NewWeighted(maxAskingLeft)
	k.ctx, k.cancel = context.WithCancel(context.Background())
	return k
}

// Service returns the service that expires leases, and handles the requests of other members' keepers.
func (k *Keeper) Service() service.Service {
	return service.Service{Lead: k.lead, Close: k.close, Requests: map[byte]muster.RequestHandler{service.LeaseRequest: k.answer}}
}

// Counts returns how many renewals and expiries of leases this member has seen as the leader.
func (k *Keeper) Counts() (renewed, expired uint64) { return k.renewed.Load(), k.lessor.expired.Load() }

// close stops the keeper and waits for its goroutines. The leases stay as they are.
func (k *Keeper) close() {
	k.mu.Lock()
	k.cancel()
	k.mu.Unlock()
	k.group.Wait()
	k.cfg.Store.FollowLeases(nil)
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

// lead tracks the remaining time of the leases, and revokes those that expire, until the term ends.
func (k *Keeper) lead(ctx context.Context, term uint64) {
	defer k.lessor.SetLeader(0, false) //nolint:errcheck // only taking the leases over can fail
	var revoking sync.WaitGroup
	defer revoking.Wait()
	cutoffs := make(chan time.Duration, 1)
	revoking.Go(func() { (&revoker{Keeper: k, term: term}).run(ctx, cutoffs) })
	var deferred []byte // the command that takes the leases over, if it waits for the first revocation
	for {
		takeOver, err := k.lessor.SetLeader(term, !k.migrating())
		if takeOver != nil && k.defersTakeOver() {
			deferred = takeOver
			k.lessor.TakeOver(term, k.cfg.Store)
		} else if takeOver != nil {
			// Start counting the leases' TTLs only when this command is applied. By then, the lease commands of earlier
			// leaders are applied or will be refused.
			if err = service.Propose(ctx, k.cfg.Node, k.cfg.RequestTimeout, takeOver); err == nil {
				k.lessor.TakeOver(term, k.cfg.Store)
			}
		}
		if err != nil {
			k.cfg.Logger.Debug("could not take over the leases; trying again", "term", term, "err", err)
		}
		// A leader that has no quorum, or has closed its client port, can't renew leases. So it must not decide that
		// they have expired.
		confirmed := k.lessor.awaitQuorum(func() error { return k.confirm(ctx) }) == nil
		select {
		case <-k.cfg.Stopping:
			<-ctx.Done()
			return
		default:
		}
		now, expired := k.lessor.AnyExpired()
		if confirmed && expired && deferred != nil && k.commit(ctx, deferred) == nil {
			deferred = nil
		}
		if confirmed && expired && deferred == nil {
			select {
			case cutoffs <- now:
			default: // the revoker is busy, and has more to do afterwards
			}
		}
		k.writeCheckpoints(ctx)
		k.lessor.awaitLease(ctx)
		if wait.Tick(ctx, checkInterval) != nil {
			return
		}
	}
}

// defersTakeOver reports whether a new leader should track lease expiry without first committing a lease takeover
// command. This matters in a cluster with a witness (a voter without data): a member that has just stopped would miss
// the command, and so could no longer win the witness's vote.
//
// The takeover command guards against late revocations from a former leader. Deferring it is safe because a former
// leader drops its revocations instead of forwarding them.
func (k *Keeper) defersTakeOver() bool {
	st := k.cfg.Node.Status()
	refused := st.Degraded != nil && st.Degraded.Refused // no lease could be revoked, so none should expire
	return !refused && slices.ContainsFunc(st.Members, func(m cluster.MemberStatus) bool { return !m.NodeRole.StoresData() })
}

// migrating reports whether the store is being migrated from etcd. Only etcd may then renew and expire leases.
func (k *Keeper) migrating() bool { return k.cfg.Store.Migration().ReadOnly() }

// leadership returns the member's current Raft role. Lease renewals must check it, because the context of [Keeper.lead]
// ends slightly after the leadership does.
func (k *Keeper) leadership() Leadership {
	g := k.cfg.Node.Glance()
	return Leadership{Term: g.Term, Leads: g.Leader != 0 && g.Leader == g.Self && !k.migrating(), Outlook: k.outlook}
}

// outlook predicts the state that a lease will have once this member has applied its log. It implements
// Leadership.Outlook.
func (k *Keeper) outlook(id int64) kv.LeaseOutlook {
	return k.cfg.Store.LeaseOutlook(id, k.cfg.Node.Glance().Committed)
}

// confirm confirms the leadership by getting a read index. It doesn't wait until that index is applied.
func (k *Keeper) confirm(ctx context.Context) error {
	_, err := k.cfg.Node.ReadAhead(ctx)
	return err
}

// glance returns a summary of the node's Raft state, as Node.Glance does. Unlike that method, it names the leader even
// if this follower's disk has stalled, because forwarding a request to the leader needs no disk.
func (k *Keeper) glance() cluster.Glance {
	g := k.cfg.Node.Glance()
	if g.Leader == 0 {
		// Take the leader from the node's full status, unless it is this member. In that case the election may have
		// happened after g was read, and g.Term would be stale.
		if leader := k.cfg.Node.Status().Leader; leader != g.Self {
			g.Leader = leader
		}
	}
	return g
}

// commit replicates a command, and doesn't wait until it is applied.
func (k *Keeper) commit(ctx context.Context, command []byte) error {
	ctx, cancel := context.WithTimeout(ctx, k.cfg.RequestTimeout)
	defer cancel()
	_, err := k.cfg.Node.Commit(ctx, command)
	return err
}

// writeCheckpoints records the remaining time of long leases.
func (k *Keeper) writeCheckpoints(ctx context.Context) {
	for !k.cfg.Node.Status().AvoidWrites {
		r, term, seq := k.lessor.Checkpoints()
		if r == nil {
			return
		}
		command, err := kv.EncodeLeaseCheckpoint(term, seq, r)
		if err == nil {
			err = k.commit(ctx, command)
		}
		if err != nil {
			k.cfg.Logger.Debug("could not write a lease checkpoint", "leases", len(r.Checkpoints), "err", err)
			return
		}
	}
}
