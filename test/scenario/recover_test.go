package scenario_test

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// TestForceNew checks that an embedding program can re-form its cluster with
// one member. That member keeps everything it has. The others learn what
// happened, and join again with empty directories.
func TestForceNew(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		propose(t, c.Leader(ctx), "before")
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{Cluster: "muster"}); !errors.Is(err, muster.ErrData) {
			t.Fatalf("while it runs: %v", err)
		}
		c.Stop(ctx)
		best, err := muster.Inspect(c.Dir("n1"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range c.Founders() {
			r, err := muster.Inspect(c.Dir(name))
			if err != nil || len(r.Members) != 3 || r.Unfit != "" {
				t.Fatalf("%s: %+v, %v", name, r, err)
			}
			if r.Compare(&best) > 0 {
				best = r
			}
		}
		out, err := muster.ForceNew(best.Dir, muster.ForceNewOptions{Cluster: "muster"})
		if err != nil || out.Kept != best.LastIndex || len(out.Lost) != 2 {
			t.Fatalf("%+v, %v", out, err)
		}
		c.Start(best.Name)
		c.Ready(ctx, best.Name)
		propose(t, c.Member(best.Name), "after")
		for _, lost := range out.Lost {
			c.Start(lost.Name)
			m := c.Member(lost.Name)
			waitStopped(t, m)
			if err := m.Err(); !errors.Is(err, muster.ErrOldGeneration) || !errors.Is(err, muster.ErrData) || errors.Is(err, muster.ErrRemoved) {
				t.Fatalf("%s ended with %v", lost.Name, err)
			}
			c.Crash(lost.Name)
			if _, err := c.TryStart(lost.Name); !errors.Is(err, muster.ErrOldGeneration) {
				t.Fatalf("%s started again: %v", lost.Name, err)
			}
			if !why(c.Member(best.Name), "peer_refused", lost.Name, "generation 0") {
				t.Errorf("it doesn't say whom it refused: %+v", c.Member(best.Name).Why())
			}
			c.Wipe(lost.Name)
			c.Start(lost.Name)
			c.Ready(ctx, lost.Name)
		}
		checkAppliedOnce(t, c, "before", "after")
		if s := c.Member(out.Lost[0].Name).Status(); s.Generation != 1 || len(s.Members) != 3 {
			t.Fatalf("generation %d, members %+v", s.Generation, s.Members)
		}
	})
}

// TestForceNewByMistake re-forms the cluster with one member although the
// majority is healthy. The new cluster wins, because the others can't know
// better. But they keep their data, so the mistake can be undone.
func TestForceNewByMistake(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		propose(t, c.Leader(ctx), "before")
		c.Agree(ctx)
		c.Stop(ctx, "n3")
		propose(t, c.Leader(ctx), "meanwhile")
		c.Agree(ctx)
		if _, err := muster.ForceNew(c.Dir("n3"), muster.ForceNewOptions{}); err != nil {
			t.Fatal(err)
		}
		c.Start("n3")
		for _, name := range []string{"n1", "n2"} {
			waitStopped(t, c.Member(name))
		}
		c.Ready(ctx, "n3")
		c.Crash("n1", "n2", "n3")
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); !errors.Is(err, muster.ErrData) {
			t.Fatalf("re-form a cluster that another generation has replaced: %v", err)
		}
		out, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{Outdated: true})
		if err != nil || out.Generation != 2 {
			t.Fatalf("%+v, %v", out, err)
		}
		c.Start("n1")
		c.Ready(ctx, "n1")
		c.Start("n3")
		waitStopped(t, c.Member("n3"))
		if err := c.Member("n3").Err(); !errors.Is(err, muster.ErrOldGeneration) {
			t.Fatalf("n3 ended with %v", err)
		}
		c.Crash("n3")
		for _, name := range []string{"n2", "n3"} {
			c.Wipe(name)
			c.Start(name)
		}
		c.Ready(ctx)
		checkAppliedOnce(t, c, "before", "meanwhile")
	})
}

// TestForceNewTwice re-forms the cluster with two different members. If they can
// reach each other, neither serves. If they can't, they become two clusters that remain
// separate: neither stops the other, and both report the conflict when they meet.
func TestForceNewTwice(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		propose(t, c.Leader(ctx), "before")
		c.Stop(ctx)
		for _, name := range []string{"n1", "n2"} {
			if _, err := muster.ForceNew(c.Dir(name), muster.ForceNewOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		c.Start("n1", "n2")
		time.Sleep(time.Minute)
		for _, name := range []string{"n1", "n2"} {
			if m := c.Member(name); m.Status().Leader != 0 || !why(m, "conflict_reformed_twice", "does not serve") {
				t.Fatalf("%s has the leader %s, and reports %v", name, m.Status().Leader, m.Why())
			}
		}
		c.Crash("n1", "n2")
		for _, name := range []string{"n1", "n2"} {
			c.Start(name)
			c.Ready(ctx)
			c.Crash(name)
		}
		c.Start("n1", "n2")
		for _, name := range []string{"n1", "n2"} {
			c.Until(ctx, name+" reports the conflict", func() bool { return why(c.Member(name), "conflict_reformed_twice") })
			c.Until(ctx, name+" leads alone", func() bool { s := c.Member(name).Status(); return s.Leader == s.Self.ID })
			c.Until(ctx, name+" says that there are two", func() bool { return why(c.Member(name), "peer_refused", "twice") })
			if s := c.Member(name).Status(); len(s.Members) != 1 {
				t.Errorf("%s: %+v", name, s.Members)
			}
		}
	})
}

// The survivors of Recover keep their files until the re-formed cluster has added them, and all apply its command once,
// between the old commands and the new ones.
func TestRecoverRejoinsWhenTheSurvivorRuns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		propose(t, c.Leader(ctx), "before")
		time.Sleep(time.Second)
		c.Stop(ctx)
		best, err := muster.Inspect(c.Dir("n1"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range c.Founders() {
			if r, err := muster.Inspect(c.Dir(name)); err == nil && r.Compare(&best) > 0 {
				best = r
			}
		}
		out, err := muster.Recover(best.Dir, muster.RecoverOptions{Survivors: best.Members, Command: []byte("between")})
		if err != nil || out.Kept != best.LastIndex {
			t.Fatalf("kept the log up to %d, want %d; error: %v", out.Kept, best.LastIndex, err)
		}
		c.Start(best.Name)
		c.Ready(ctx, best.Name)
		for _, lost := range out.Lost {
			c.Start(lost.Name)
			waitStopped(t, c.Member(lost.Name))
			if err := c.Member(lost.Name).Err(); !errors.Is(err, muster.ErrNeedsRepair) {
				t.Fatalf("%s ended with %v", lost.Name, err)
			}
			c.Crash(lost.Name)
		}
		c.Crash(best.Name)
		for _, lost := range out.Lost { // a majority of the old cluster
			c.Start(lost.Name)
		}
		time.Sleep(time.Minute)
		for _, lost := range out.Lost {
			m := c.Member(lost.Name)
			if r, _ := private.NodeOf(m.Node).Inspect(ctx); !why(m, "join_pending", "re-formed") || r.ID != lost.ID || r.Snapshot == 0 {
				t.Fatalf("%s has %+v, and reports %v", lost.Name, r, m.Why())
			}
		}
		c.Start(best.Name)
		for _, name := range c.Founders() {
			c.Ready(ctx, name)
		}
		propose(t, c.Leader(ctx), "after")
		c.Agree(ctx)
		checkAppliedOnce(t, c, "before", "between", "after")
		for _, lost := range out.Lost {
			if found, repaired := c.Member(lost.Name).Repairs(); found+repaired > 0 {
				t.Errorf("%s counts %d times damage, and %d repairs", lost.Name, found, repaired)
			}
		}
	})
}

// A survivor's log may end with entries that it has not applied, above all after a restart. A member that only those
// entries add may have the most data, so a recovery must know of it.
func TestRunningMemberListsMembersOfUnappliedEntries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		leader := c.Leader(ctx)
		name := leader.Status().Self.Name
		// Node n4 can reach only the leader, which appends an entry that adds n4 but can't commit it.
		c.Partition([]string{name, "n4"})
		c.Start("n4")
		time.Sleep(time.Minute)
		running, err := private.NodeOf(leader.Node).Inspect(ctx)
		if err != nil || len(leader.Status().Members) != 3 {
			t.Fatalf("the leader has applied %v; error: %v", leader.Status().Members, err)
		}
		c.Crash(name)
		stopped, err := muster.Inspect(c.Dir(name))
		if err != nil || len(stopped.Members) != 4 {
			t.Fatalf("the log lists %v; error: %v", stopped.Members, err)
		}
		if !reflect.DeepEqual(running.Members, stopped.Members) {
			t.Errorf("the running member lists %v, want %v", running.Members, stopped.Members)
		}
	})
}

// A recovery commits the whole log, and then removes all other members for good. So a leader that has lost its quorum
// must not append an entry that adds a waiting node.
func TestWipedMajorityJoinsAfterARecovery(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		survivor := c.Leader(ctx).Status().Self.Name
		wiped := c.Others(survivor)
		c.Crash(wiped...)
		for _, name := range wiped {
			c.Wipe(name)
		}
		c.Start(wiped...)
		time.Sleep(time.Minute)
		c.Crash(survivor)
		if _, err := muster.Recover(c.Dir(survivor), muster.RecoverOptions{}); err != nil {
			t.Fatal(err)
		}
		c.Start(survivor)
		c.Ready(ctx, c.Founders()...)
	})
}
