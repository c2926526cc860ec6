package etcdapi

import (
	"context"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/wait"
)

// requiresLeader reports whether the client has set clientv3.WithRequireLeader on the request.
func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

const (
	// firstLeaderTimeouts is how many election timeouts the calls may wait on a member that has not seen a leader yet,
	// counted from the first call that has to wait.
	firstLeaderTimeouts = 4
	// checksPerTimeout is how many times per election timeout a member checks that it has a leader.
	checksPerTimeout = 4
	// maxLeaderless is the number of consecutive failed leader checks after which calls that require a leader are
	// canceled. Ten checks take 2.5 election timeouts, long enough for an election. Noticing the leader's loss takes up
	// to two more timeouts, so the calls end within five.
	maxLeaderless = 10
)

func (s *Server) leaderCheckInterval() time.Duration {
	return max(s.cfg.ElectionTimeout/checksPerTimeout, time.Millisecond)
}

// ledCalls is the set of open calls that require a leader. While any are open, a timer checks for leader loss.
type ledCalls struct {
	mu       sync.Mutex
	open     map[context.Context]context.CancelCauseFunc
	checking bool // check is scheduled
}

// begin registers a call that requires a leader. The returned context is cancelled when hasLeader has been false for
// too long. The caller must call end.
func (c *ledCalls) begin(ctx context.Context, interval time.Duration, hasLeader func() bool) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.checking {
		c.checking, c.open = true, map[context.Context]context.CancelCauseFunc{}
		time.AfterFunc(wait.UntilTick(interval), func() { c.check(0, interval, hasLeader) })
	}
	c.open[ctx] = cancel
	return ctx, func() {
		cancel(nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.open, ctx)
	}
}

// check cancels all calls if the cluster has had no leader for too long, and schedules the next check. The leaderless
// parameter counts the consecutive earlier checks that found no leader.
func (c *ledCalls) check(leaderless int, interval time.Duration, hasLeader func() bool) {
	if leaderless++; hasLeader() {
		leaderless = 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if leaderless >= maxLeaderless {
		for _, cancel := range c.open {
			cancel(rpctypes.ErrGRPCNoLeader)
		}
	}
	if c.checking = len(c.open) > 0; c.checking {
		time.AfterFunc(wait.UntilTick(interval), func() { c.check(leaderless, interval, hasLeader) })
	}
}
