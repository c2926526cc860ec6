package scenario_test

import (
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/mustertest"
)

func TestUncommittedProposalIsPending(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := mustertest.New(t, mustertest.Options{})
		c.Start()
		c.Ready(ctx)
		leader := c.Leader(ctx)
		c.Isolate(leader.Status().Self.Name)
		go func() { _, _ = leader.Propose(ctx, []byte("x")) }()
		synctest.Wait()
		if got := leader.Status().Pending; got != 1 {
			t.Errorf("%d proposals are pending, want 1", got)
		}
		c.Heal()
		c.Until(ctx, "no proposal is pending", func() bool { return leader.Status().Pending == 0 })
	})
}
