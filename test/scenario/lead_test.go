package scenario_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
)

// leadership is one call of the work that Node.Lead runs.
type leadership struct {
	member  *mustertest.Member
	term    uint64
	ctx     context.Context
	applied int // how often the command "first" was applied when the work began
}

// leadAll calls Lead on all members, and reports each call of the work.
func leadAll(t *testing.T, c *mustertest.Cluster) <-chan leadership {
	calls := make(chan leadership, 100)
	for _, name := range c.Running() {
		m := c.Member(name)
		go m.Lead(t.Context(), func(ctx context.Context, term uint64) {
			calls <- leadership{m, term, ctx, m.Journal().Count("first")}
			<-ctx.Done()
		})
	}
	return calls
}

func TestLeadFollowsTheLeadership(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		calls := leadAll(t, c)
		old := <-calls
		if leader := c.Leader(t.Context()); old.member != leader || old.term != leader.Status().Term {
			t.Fatalf("the work runs on %s in term %d, but %s leads", old.member.Name, old.term, leader.Name)
		}
		if _, err := old.member.Propose(old.ctx, []byte("first")); err != nil {
			t.Fatal(err)
		}
		c.Isolate(old.member.Name)
		next := <-calls
		if next.term <= old.term || next.applied != 1 {
			t.Errorf("after term %d, the work began in term %d with %d commands applied", old.term, next.term, next.applied)
		}
		<-old.ctx.Done()
		c.Heal()
		c.Ready(t.Context())

		// Work that is slow to notice the end of its term still can't propose.
		if _, err := old.member.Propose(context.WithoutCancel(old.ctx), []byte("stale")); !errors.Is(err, muster.ErrNotLeader) {
			t.Errorf("a command of the former leader: %v, want %v", err, muster.ErrNotLeader)
		}
		// The limit applies only to the node that the context came from.
		if _, err := old.member.Propose(next.ctx, []byte("last")); err != nil {
			t.Error(err)
		}
		c.Agree(t.Context())
		checkAppliedOnce(t, c, "first", "last")
		if n := next.member.Journal().Count("stale"); n != 0 || len(calls) != 0 {
			t.Errorf("the stale command was applied %d times, and the work was called %d times more", n, len(calls))
		}
	})
}

func TestLeadCallsOncePerTermAndReportsWhyItEnds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		leader, calls := c.Leader(t.Context()), 0
		err := leader.Lead(within(t, 5*time.Second), func(context.Context, uint64) { calls++ })
		if calls != 1 || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%d calls, then %v", calls, err)
		}
		ended := make(chan error)
		go func() { ended <- leader.Lead(t.Context(), func(ctx context.Context, _ uint64) { <-ctx.Done() }) }()
		synctest.Wait()
		if err := leader.Close(); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; !errors.Is(err, muster.ErrStopped) {
			t.Errorf("after Close: %v, want %v", err, muster.ErrStopped)
		}
	})
}
