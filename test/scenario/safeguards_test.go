package scenario_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// restoreWith replaces the directories of the named nodes by a backup with the safeguards s.
func restoreWith(t *testing.T, c *mustertest.Cluster, s cluster.Safeguards, names ...string) {
	t.Helper()
	for _, name := range names {
		os.RemoveAll(c.Dir(name))
		write := func(dir string) (muster.ImportedState, error) {
			j := &mustertest.Journal{}
			_, err := j.Open(t.TempDir())
			defer j.Close()
			_, applyErr := j.Apply(5, []statemachine.Entry{{Index: 5, Command: []byte("restored")}})
			return muster.ImportedState{Index: 5, Safeguards: s}, errors.Join(err, applyErr, j.Checkpoint(dir))
		}
		if _, err := muster.RestoreFrom(c.Dir(name), muster.RestoreOptions{Name: name, Import: write}, nil); err != nil {
			t.Fatal(err)
		}
	}
}

func setPolicyOn(t *testing.T, m *mustertest.Member, settings map[string]string) {
	t.Helper()
	if err := m.SetPolicy(within(t, time.Minute), settings, "test"); err != nil {
		t.Fatal(err)
	}
}

func TestRestoredClusterKeepsItsPolicyAndVoters(t *testing.T) {
	for _, nodes := range []int{2, 3, 5} {
		for _, settings := range []map[string]string{{"join": "approved", "paused": "maintenance"}, {"min-copies": "2"}} {
			subtestInVirtualTime(t, fmt.Sprint(nodes, settings), func(t *testing.T) {
				ctx, opt := t.Context(), mustertest.Options{Founders: nodes}
				old := startCluster(t, opt)
				setPolicyOn(t, old.Leader(ctx), settings)
				backup, _ := backUp(t, old.Leader(ctx))
				want := old.Leader(ctx).Status().Policy
				old.Crash()

				c := restoreFrom(t, opt, backup, "n1")
				c.Start()
				n1 := c.Member("n1")
				c.Until(ctx, "n1 has founded", func() bool { return !n1.Status().ClusterID.IsZero() })
				if got := private.NodeOf(n1.Node).Safeguards(); !reflect.DeepEqual(got.Policy, want) || got.Voters != nodes {
					t.Errorf("the cluster begins with %+v", got)
				}
				c.Until(ctx, "a write succeeds", func() bool { _, err := n1.Propose(ctx, []byte("first")); return err == nil })
				if got := voters(n1); len(got) < 2 {
					t.Errorf("a write was acknowledged with the voters %v", got)
				}
				time.Sleep(time.Minute)
				if got := voters(n1); len(got) != nodes {
					t.Errorf("the voters are %v", got)
				}
				c.Agree(ctx)
				if want.Join != "" {
					c.Start("stranger")
					c.Until(ctx, "a stranger needs approval", func() bool { return why(c.Leader(ctx), reasoncode.NotApproved, "stranger") })
				}
			})
		}
	}
}

// The nodes that a founder has counted for Config.Expect need no approval, although its seeds don't list them.
func TestRestoredClusterAdmitsTheNodesThatItExpects(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newExpecting(t, 3, 3, func(_ int, all []string) []string { return all[:1] })
		restoreWith(t, c, cluster.Safeguards{Voters: 3, Policy: cluster.Policy{Join: cluster.JoinApproved}}, "n1")
		c.Start()
		c.Until(t.Context(), "all vote", func() bool { return len(voters(c.Member("n1"))) == 3 })
	})
}

func TestRestoredNodeAwaitsASecondVoter(t *testing.T) {
	for name, step := range map[string]func(*testing.T, *mustertest.Cluster){
		"floor": func(t *testing.T, c *mustertest.Cluster) {
			setPolicyOn(t, c.Member("n1"), map[string]string{"floor": "1"})
		},
		"a member in the zone": func(_ *testing.T, c *mustertest.Cluster) { c.Start("n4") },
	} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
				cfg.Zone = map[string]string{"n1": "east", "n2": "west", "n3": "west", "n4": "east"}[name]
			}})
			restoreWith(t, c, cluster.Safeguards{Voters: 3, Policy: cluster.Policy{VoterZones: []string{"east"}}}, "n1")
			c.Start()
			time.Sleep(time.Minute)
			c.Crash("n3")
			c.Restart("n1")
			n1 := c.Member("n1")
			c.Until(t.Context(), "n1 says what ends the wait", func() bool { return why(n1, reasoncode.WritesRefused, "second member") })
			if _, err := n1.Propose(within(t, time.Minute), []byte("on one disk")); !errors.Is(err, muster.ErrTooFewCopies) {
				t.Fatalf("got %v, want ErrTooFewCopies", err)
			}
			step(t, c)
			c.Until(t.Context(), "the wait ends", func() bool { return !why(n1, reasoncode.WritesRefused) })
			propose(t, n1, "accepted")
		})
	}
}

func TestRestoreOnASingleNodeServes(t *testing.T) {
	for _, s := range []cluster.Safeguards{
		{Voters: 1},
		{Voters: 3, Policy: cluster.Policy{VoterZones: []string{"east"}, Floor: 3, Paused: "maintenance"}},
		{Voters: 3, Policy: cluster.Policy{MinCopies: 2}},
	} {
		subtestInVirtualTime(t, fmt.Sprint(s), func(t *testing.T) {
			c := mustertest.New(t, mustertest.Options{Founders: 1})
			restoreWith(t, c, s, "n1")
			c.Start()
			time.Sleep(time.Minute)
			n1 := c.Member("n1")
			if s.Policy.MinCopies > 0 {
				if !why(n1, reasoncode.WritesRefused) {
					t.Errorf("n1 reports %v", n1.Why())
				}
				setPolicyOn(t, n1, map[string]string{"min-copies": "1"})
			}
			if propose(t, n1, "alone"); why(n1, "degraded") != (s.Voters > 1) {
				t.Errorf("n1 reports %v", n1.Why())
			}
		})
	}
}

func TestFoundersWithDifferentSafeguardsFoundNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 2})
		restoreWith(t, c, cluster.Safeguards{Voters: 2}, "n1")
		restoreWith(t, c, cluster.Safeguards{Voters: 2, Policy: cluster.Policy{MinCopies: 2}}, "n2")
		c.Start()
		time.Sleep(time.Minute)
		checkNoCluster(t, c.Member("n1"))
		checkNoCluster(t, c.Member("n2"))
	})
}

func TestRestoredClusterKeepsItsAuthority(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startTokenCluster(t)
		a := private.AuthorityOf(c.Member("n1").Authority())
		kept, stolen := c.issue(a, "kept"), c.issue(a, "stolen")
		_, err := a.Revoke(ctx, stolen)
		c.must(err)
		root, s := c.sync().Authorities[0], private.NodeOf(c.Member("n1").Node).Safeguards()
		for _, restored := range [][]string{{"n1", "n2", "n3"}, {"n2"}} {
			c.Crash()
			if stopped := stoppedSafeguards(t, c.Dir("n3")); stopped.Keyring != s.Keyring || stopped.Voters != 3 {
				t.Errorf("the stopped n3 has %+v, want %+v", stopped, s)
			}
			for _, name := range c.Founders() {
				c.Wipe(name)
			}
			restoreWith(t, c.Cluster, s, restored...)
			if again := stoppedSafeguards(t, c.Dir("n2")); again.Keyring != s.Keyring || again.Voters != 3 {
				t.Errorf("before its first start, n2 has %+v", again)
			}
			c.Start("n2")
			own, err := private.AuthorityOf(c.Member("n2").Authority()).Keyring.ServerCredentials("", []string{"n2"})
			if err != nil || own.Certificate.Leaf.CheckSignatureFrom(root) != nil {
				t.Errorf("before the founding, n2 presents a certificate of %v: %v", own.Certificate.Leaf.Issuer, err)
			}
			c.Start("n1", "n3")
			if got := c.sync().Authorities; len(got) != 1 || !got[0].Equal(root) {
				t.Errorf("the authorities are %v", got)
			}
			c.wantRevoked(false, kept)
			c.wantRevoked(true, stolen)
			s = private.NodeOf(c.Member("n1").Node).Safeguards()
		}

		c.Crash()
		c.token = muster.NewToken(0)
		restoreWith(t, c.Cluster, s, c.Founders()...)
		c.Start()
		if got := c.sync(); got.Authorities[0].Equal(root) || len(got.Tokens) != 1 {
			t.Errorf("with a new token, the cluster trusts %+v", got)
		}

		c.Crash()
		restoreWith(t, c.Cluster, s, "n1")
		c.must(os.WriteFile(filepath.Join(c.Dir("n1"), "keyring"), []byte("damaged"), 0o600))
		_, err = c.TryStart("n1")
		checkError(t, err, muster.ErrData, "restored keyring")
	})
}

func stoppedSafeguards(t *testing.T, dir string) cluster.Safeguards {
	t.Helper()
	r, err := muster.OpenRemains(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	return r.Safeguards()
}

func TestDataOfATokenClusterIsNotServedAtOpenPorts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		old, allowed := startTokenCluster(t), false
		c := mustertest.New(t, mustertest.Options{Founders: 1, Config: func(name string, cfg *muster.Config) {
			onTCP(name, cfg)
			cfg.AllowUnauthenticated = allowed
		}})
		restoreWith(t, c, private.NodeOf(old.Member("n1").Node).Safeguards(), "n1")
		_, err := c.TryStart("n1")
		checkRefusal(t, err, "n1")
		allowed = true
		c.Start()
		propose(t, c.Leader(t.Context()), "served")
	})
}
