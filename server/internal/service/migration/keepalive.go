package migration

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
)

const (
	renewBatch     = 1024 // leases that are renewed before the most urgent ones are chosen again
	renewPerStream = 128  // etcd handles the requests of one stream one at a time
	renewInterval  = 100 * time.Millisecond
	listInterval   = 2 * time.Second
)

// keeper keeps etcd's leases alive during a migration back to etcd. An expired lease would delete its keys, and etcd's
// revisions would no longer match muster's. A pass over all leases can take longer than the shortest TTL, so keeper
// renews each lease after a third of its own TTL, earliest expiry first.
type keeper struct {
	order map[int64]int // by lease ID: its place in the order of expiry in muster, from 1

	mu     sync.Mutex
	leases map[int64]keptLease
	since  time.Time // a lease that was last renewed before this time is due, whatever its TTL
}

type keptLease struct {
	id      int64
	ttl     time.Duration // zero until the first renewal
	renewed time.Time     // likewise
	expires time.Time
}

// run renews leases until ctx ends. It has its own connection, so that it goes on while
// muster is unavailable.
func (k *keeper) run(ctx context.Context, from, to migrationstate.Cluster) {
	// Leases should be renewed in order of expiry, which only a leader knows. Ask muster's leader for that order, in
	// case etcd's leader is not among the endpoints.
	if muster := connectToLeader(ctx, from); muster != nil {
		list, _ := muster.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		muster.close()
		k.order = map[int64]int{}
		for i, l := range list.GetLeases() {
			k.order[l.ID] = i + 1
		}
	}
	for ctx.Err() == nil {
		if etcd := connectToLeader(ctx, to); etcd != nil {
			_ = k.renewThrough(ctx, etcd) // the replay reports an unavailable etcd, and an expired lease
			etcd.close()
		}
		_ = wait.Sleep(ctx, renewInterval)
	}
}

// connectToLeader connects to the leader of c, or else to another member, or returns nil. The leader is preferred
// because a follower forwards each lease renewal in a separate HTTP request, which is far slower.
func connectToLeader(ctx context.Context, c migrationstate.Cluster) (best *remote) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var mu sync.Mutex
	wait.Each(c.Endpoints, func(_ int, endpoint string) {
		r, err := connectTo(ctx, c, endpoint)
		if err != nil {
			return
		}
		leads := r.leads(ctx)
		mu.Lock()
		defer mu.Unlock()
		if leads {
			cancel()
		}
		if leads || best == nil {
			best, r = r, best
		}
		if r != nil {
			r.close()
		}
	})
	return best
}

// leads reports whether the member is known to be its cluster's leader.
func (r *remote) leads(ctx context.Context) bool {
	st, err := pb.NewMaintenanceClient(r.conn).Status(ctx, &pb.StatusRequest{})
	return err == nil && st.Leader == st.Header.GetMemberId()
}

// renewThrough renews leases through the given etcd member, until an error occurs or etcd elects a new leader.
func (k *keeper) renewThrough(ctx context.Context, etcd *remote) error {
	var term uint64
	for listed := (time.Time{}); ctx.Err() == nil; {
		if time.Since(listed) > listInterval {
			list, err := etcd.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
			if err != nil || term != 0 && list.Header.GetRaftTerm() != term {
				return err
			}
			if term == 0 && !etcd.leads(ctx) { // leases that have ended in muster come first
				slices.SortFunc(list.Leases, func(a, b *pb.LeaseStatus) int { return k.order[a.ID] - k.order[b.ID] })
			}
			term, listed = list.Header.GetRaftTerm(), time.Now()
			k.addListed(list.Leases)
		}
		due := k.due()
		var group errgroup.Group
		for part := range slices.Chunk(due, renewPerStream) {
			group.Go(func() error { return k.renew(ctx, etcd, part) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
		if len(due) < renewBatch {
			_ = wait.Sleep(ctx, renewInterval)
		}
	}
	return ctx.Err()
}

// addListed starts tracking any new leases in list. etcd lists leases in expiry order but without TTLs, so addListed
// assumes that lease i expires in i milliseconds. That is conservative, because a new etcd leader spaces expiries more
// than a millisecond apart on average.
func (k *keeper) addListed(list []*pb.LeaseStatus) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	for i, l := range list {
		if _, known := k.leases[l.ID]; !known {
			k.leases[l.ID] = keptLease{id: l.ID, expires: now.Add(time.Duration(i) * time.Millisecond)}
		}
	}
}

// note records a lease grant or renewal, counting the TTL from when the request was sent. A TTL of 0 means that the
// lease does not exist.
func (k *keeper) note(id, seconds int64, sent time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch ttl := time.Duration(seconds) * time.Second; {
	case k.leases[id].renewed.After(sent): // the lease was granted again meanwhile
	case ttl <= 0:
		delete(k.leases, id)
	default:
		k.leases[id] = keptLease{id: id, ttl: ttl, renewed: sent, expires: sent.Add(ttl)}
	}
}

// ttl returns the TTL, in seconds, that etcd reported when it last renewed a lease, or 0.
func (k *keeper) ttl(id int64) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return int64(k.leases[id].ttl / time.Second)
}

// due returns the leases to renew next.
func (k *keeper) due() (due []keptLease) {
	k.mu.Lock()
	now := time.Now()
	for _, l := range k.leases {
		if !l.renewed.After(k.since) || now.Sub(l.renewed) > l.ttl/3 {
			due = append(due, l)
		}
	}
	k.mu.Unlock()
	slices.SortFunc(due, func(a, b keptLease) int { return a.expires.Compare(b.expires) })
	return due[:min(len(due), renewBatch)]
}

func (k *keeper) renew(ctx context.Context, etcd *remote, leases []keptLease) error {
	var sender sync.WaitGroup
	defer sender.Wait()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	stream, err := etcd.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	sent := time.Now()
	sender.Go(func() { // Recv returns the errors
		for _, l := range leases {
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: l.id})
		}
		_ = stream.CloseSend()
	})
	for {
		resp, err := stream.Recv()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		k.note(resp.ID, resp.TTL, sent)
	}
}

// renewAll waits until the keeper's background loop has renewed every lease since the start of the call.
func (k *keeper) renewAll(ctx context.Context) error {
	k.mu.Lock()
	k.since = time.Now()
	k.mu.Unlock()
	for !k.allRenewed() {
		if err := wait.Sleep(ctx, renewInterval/2); err != nil {
			return err
		}
	}
	return nil
}

func (k *keeper) allRenewed() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, l := range k.leases {
		if l.renewed.Before(k.since) {
			return false
		}
	}
	return true
}
