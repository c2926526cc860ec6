package scenario_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/mustertest"
)

// addVoter adds a member as `etcdctl member add` does, and starts it.
func addVoter(t *testing.T, c *mustertest.Cluster, name string) {
	t.Helper()
	if _, err := private.NodeOf(c.Leader(t.Context()).Node).Announce(t.Context(), []string{"http://" + mustertest.Addr(name)}, false); err != nil {
		t.Fatal(err)
	}
	c.Join(t.Context(), name)
	time.Sleep(time.Minute)
}

// startWithReplacement starts three founders, and replaces n3 by r3 as etcd's manual says: remove, add, start.
func startWithReplacement(t *testing.T, opt mustertest.Options) *mustertest.Cluster {
	ctx, c := t.Context(), startCluster(t, opt)
	id := c.Member("n3").Status().Self.ID
	c.Stop(ctx, "n3")
	if err := c.Leader(ctx).RemoveBelowFloor(ctx, id); err != nil {
		t.Fatal(err)
	}
	addVoter(t, c, "r3")
	return c
}

// wantVoterCount checks the number of voters, and that the named members are among them.
func wantVoterCount(t *testing.T, c *mustertest.Cluster, want int, names ...string) {
	t.Helper()
	votes := map[string]bool{}
	for _, m := range c.Leader(t.Context()).Status().Members {
		if m.Role == cluster.Voter {
			votes[m.Name] = true
		}
	}
	ok := len(votes) == want
	for _, name := range names {
		ok = ok && votes[name]
	}
	if !ok {
		t.Errorf("the voters are %v, want %d with %v", votes, want, names)
	}
}

// Otherwise two members that are gone would stay voters, and one more failure would cost the quorum.
func TestClusterWithAnAddedVoterShrinksAfterOthersHaveGone(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startWithReplacement(t, mustertest.Options{})
		c.Join(ctx, "n4")
		c.Join(ctx, "n5")
		time.Sleep(time.Minute)
		wantVoterCount(t, c, 5)
		for _, name := range []string{"n5", "n4"} {
			c.Member(name).HandOver(ctx)
			c.Stop(ctx, name)
			time.Sleep(time.Minute)
		}
		wantVoterCount(t, c, 3, "r3")
	})
}

// A fourth voter in zone a would make the loss of that zone cost the quorum.
func TestAddedVoterThatReturnsTakesItsVoteBack(t *testing.T) {
	for _, zones := range []map[string]string{nil, {"n1": "a", "n2": "b", "n3": "c", "r3": "c", "n4": "a"}} {
		synctest.Test(t, func(t *testing.T) {
			c := startWithReplacement(t, mustertest.Options{Config: func(name string, cfg *muster.Config) { cfg.Zone = zones[name] }})
			c.Join(t.Context(), "n4")
			time.Sleep(time.Minute)
			c.Crash("r3")
			time.Sleep(2 * time.Minute)
			wantVoterCount(t, c, 3, "n4")
			c.Start("r3")
			time.Sleep(2 * time.Minute)
			wantVoterCount(t, c, 3, "r3")
		})
	}
}

func TestAddedVoterKeepsItsVoteAfterAWipeAndARestart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startCluster(t, mustertest.Options{})
		addVoter(t, c, "n4")
		c.Wipe("n4")
		c.Start("n4")
		time.Sleep(2 * time.Minute)
		c.Member("n4").HandOver(ctx)
		c.Restart("n4")
		time.Sleep(2 * time.Minute)
		wantVoterCount(t, c, 4, "n4")
	})
}

func TestAddedMemberVotesBesideNodesThatJoinedByThemselves(t *testing.T) {
	for founders, want := range map[int][2]int{1: {3, 4}, 3: {5, 5}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, c := t.Context(), startCluster(t, mustertest.Options{Founders: founders})
			c.Join(ctx, "a")
			c.Join(ctx, "b")
			time.Sleep(time.Minute)
			wantVoterCount(t, c, want[0])
			addVoter(t, c, "added")
			wantVoterCount(t, c, want[1], "added")
			if err := c.Member("added").Leave(ctx); err != nil {
				t.Error(err)
			}
		})
	}
}
