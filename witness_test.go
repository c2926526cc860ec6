package muster_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// withRoles runs a test in virtual time, on a started cluster whose nodes have the given roles. The test may change them.
func withRoles(t *testing.T, founders int, roles map[string]cluster.NodeRole, test func(*testing.T, *mustertest.Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{
			Founders: founders,
			Config:   func(name string, cfg *muster.Config) { cfg.Role = roles[name] },
		})
		c.Start()
		c.Ready(t.Context())
		test(t, c)
	})
}

func thirdIsWitness() map[string]cluster.NodeRole {
	return map[string]cluster.NodeRole{"n3": cluster.Witness}
}

func mustPropose(t *testing.T, m *mustertest.Member, command string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := m.Propose(ctx, []byte(command)); err != nil {
		t.Fatalf("%s: %v", m.Name, err)
	}
}

// awaitVoters waits until each running member knows that exactly the named members vote.
func awaitVoters(t *testing.T, c *mustertest.Cluster, names ...string) {
	t.Helper()
	c.Until(t.Context(), "the voters are "+strings.Join(names, ", "), func() bool {
		return !slices.ContainsFunc(c.Running(), func(name string) bool {
			st := c.Member(name).Status()
			var voters []string
			for _, m := range st.Members {
				if m.Role == cluster.Voter && m.ID == c.Member(m.Name).Status().Self.ID {
					voters = append(voters, m.Name)
				}
			}
			slices.Sort(voters)
			return st.Joint || !slices.Equal(voters, names)
		})
	})
}

func hasReason(m *mustertest.Member, code string) bool {
	return slices.ContainsFunc(m.Why(), func(r event.Reason) bool { return r.Code == code })
}

// The witness misses many writes, so it also gets a snapshot.
func TestWitnessStoresNoCommands(t *testing.T) {
	withRoles(t, 3, thirdIsWitness(), func(t *testing.T, c *mustertest.Cluster) {
		secret := strings.Repeat("secret", 1000)
		mustPropose(t, c.Member("n1"), secret)
		c.Wipe("n3")
		c.Start("n3")
		awaitVoters(t, c, "n1", "n2", "n3")
		c.Crash("n2")
		for range 200 {
			mustPropose(t, c.Member("n1"), secret)
		}
		var received uint64
		for _, peer := range c.Member("n3").Traffic() {
			received += peer.Received
		}
		if received > 100<<10 {
			t.Errorf("the witness has received %d bytes", received)
		}
		c.Crash("n3")
		err := filepath.WalkDir(c.Dir("n3"), func(path string, d fs.DirEntry, err error) error {
			if b, _ := os.ReadFile(path); err == nil && !d.IsDir() && bytes.Contains(b, []byte("secret")) {
				t.Errorf("%s has a command", path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

func TestWitnessRefusesWhatNeedsData(t *testing.T) {
	withRoles(t, 3, thirdIsWitness(), func(t *testing.T, c *mustertest.Cluster) {
		ctx, w := t.Context(), c.Member("n3")
		_, propose := w.Propose(ctx, []byte("x"))
		_, read := w.ReadIndex(ctx)
		_, backup := w.Backup(ctx, io.Discard)
		for _, err := range []error{propose, read, backup} {
			if !errors.Is(err, muster.ErrWitness) {
				t.Errorf("got %v, want ErrWitness", err)
			}
		}
		if err := c.Leader(ctx).Transfer(ctx, w.Status().Self.ID); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("transfer to the witness: %v", err)
		}
		mustPropose(t, c.Member("n1"), "x")
		c.Agree(ctx)
		c.Crash("n3")
		if _, err := muster.ForceNew(c.Dir("n3"), muster.ForceNewOptions{Cluster: "muster"}); err == nil || !strings.Contains(err.Error(), "witness") {
			t.Errorf("ForceNew on the witness: %v", err)
		}
	})
}

// A data node would serve an empty state from the log of a witness.
func TestDirectoryKeepsItsRole(t *testing.T) {
	roles := thirdIsWitness()
	withRoles(t, 3, roles, func(t *testing.T, c *mustertest.Cluster) {
		c.Crash("n2", "n3")
		roles["n2"], roles["n3"] = cluster.Witness, cluster.DataNode
		for _, name := range []string{"n2", "n3"} {
			if _, err := c.TryStart(name); !errors.Is(err, muster.ErrData) {
				t.Errorf("%s starts with another role: %v", name, err)
			}
		}
	})
}

func TestWitnessIsAddedReplacedAndRemoved(t *testing.T) {
	roles := map[string]cluster.NodeRole{"w1": cluster.Witness, "w2": cluster.Witness}
	withRoles(t, 1, roles, func(t *testing.T, c *mustertest.Cluster) {
		ctx, n1 := t.Context(), c.Member("n1")
		c.Join(ctx, "n2")
		c.Until(ctx, "the leader suggests a witness", func() bool { return hasReason(n1, "needs_member") })
		w1 := c.Join(ctx, "w1").Status().Self.ID
		awaitVoters(t, c, "n1", "n2", "w1")
		w2 := c.Join(ctx, "w2").Status().Self.ID
		c.Crash("w1")
		time.Sleep(time.Second)
		if err := n1.Remove(ctx, w1); err != nil {
			t.Fatal(err)
		}
		awaitVoters(t, c, "n1", "n2", "w2")
		c.Crash("w2")
		if err := n1.RemoveBelowFloor(ctx, w2); err != nil {
			t.Fatal(err)
		}
		awaitVoters(t, c, "n1", "n2")
		c.Until(ctx, "the leader says what two voters survive", func() bool { return hasReason(n1, "two_voters") })
	})
}

// An operator restarts the next member as soon as the last one is ready.
func TestRollingRestartWithAWitness(t *testing.T) {
	withRoles(t, 3, thirdIsWitness(), func(t *testing.T, c *mustertest.Cluster) {
		for _, step := range [][2]string{{"n1", "n2"}, {"n2", "n1"}, {"n3", "n1"}, {"n1", "n2"}} {
			c.Stop(t.Context(), step[0])
			mustPropose(t, c.Member(step[1]), "without "+step[0])
			c.Start(step[0])
			c.Ready(t.Context(), step[0])
		}
		c.Agree(t.Context())
	})
}

func TestReadReplicaVotesOnlyAfterARestartAsADataNode(t *testing.T) {
	roles := map[string]cluster.NodeRole{"n3": cluster.ReadReplica}
	withRoles(t, 3, roles, func(t *testing.T, c *mustertest.Cluster) {
		mustPropose(t, c.Member("n3"), "x")
		time.Sleep(time.Minute)
		awaitVoters(t, c, "n1", "n2")
		c.Crash("n3")
		delete(roles, "n3")
		c.Start("n3")
		awaitVoters(t, c, "n1", "n2", "n3")
	})
}

func TestOnlyVoterHandsOverWhenItStops(t *testing.T) {
	withRoles(t, 1, nil, func(t *testing.T, c *mustertest.Cluster) {
		c.Join(t.Context(), "n2")
		for _, step := range [][2]string{{"n1", "n2"}, {"n2", "n1"}} {
			time.Sleep(2 * time.Second)
			c.Stop(t.Context(), step[0])
			mustPropose(t, c.Member(step[1]), "without "+step[0])
			c.Start(step[0])
			c.Ready(t.Context())
			awaitVoters(t, c, step[1])
		}
		c.Agree(t.Context())
	})
}

func tryPropose(t *testing.T, m *mustertest.Member) error {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := m.Propose(ctx, []byte("x"))
	return err
}

func needTwoCopies(t *testing.T, leader *mustertest.Member) {
	t.Helper()
	if err := leader.SetPolicy(t.Context(), map[string]string{"min-copies": "2"}, ""); err != nil {
		t.Fatal(err)
	}
}

func TestMinCopiesHoldsAfterTheLostMemberIsRemoved(t *testing.T) {
	withRoles(t, 3, thirdIsWitness(), func(t *testing.T, c *mustertest.Cluster) {
		leader := c.Leader(t.Context())
		lost := c.Member(c.Others(leader.Name, "n3")[0])
		needTwoCopies(t, leader)
		c.Crash(lost.Name)
		time.Sleep(time.Second)
		if err := leader.RemoveBelowFloor(t.Context(), lost.Status().Self.ID); err != nil {
			t.Fatal(err)
		}
		awaitVoters(t, c, leader.Name)
		if err := tryPropose(t, leader); !errors.Is(err, muster.ErrTooFewCopies) {
			t.Errorf("with one voter: %v", err)
		}
		c.Join(t.Context(), "n4")
		awaitVoters(t, c, leader.Name, "n3", "n4")
		mustPropose(t, leader, "on two disks")
	})
}

// slowMachine takes 3 seconds for the next call of Apply after slow is set.
type slowMachine struct {
	statemachine.Machine
	slow *atomic.Bool
}

func (m slowMachine) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	if m.slow.Swap(false) {
		time.Sleep(3 * time.Second)
	}
	return m.Machine.Apply(through, entries)
}

func TestMinCopiesHoldsOnALeaderThatHasNotAppliedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := map[string]*atomic.Bool{"n1": {}, "n2": {}, "n3": {}}
		c := mustertest.New(t, mustertest.Options{
			Config:  func(name string, cfg *muster.Config) { cfg.Role = thirdIsWitness()[name] },
			Machine: func(name string) statemachine.Machine { return slowMachine{&mustertest.Journal{}, slow[name]} },
		})
		c.Start()
		c.Ready(t.Context())
		leader := c.Leader(t.Context())
		next := c.Member(c.Others(leader.Name, "n3")[0])
		slow[next.Name].Store(true)
		mustPropose(t, leader, "slow on the follower")
		time.Sleep(100 * time.Millisecond)
		needTwoCopies(t, leader)
		c.Crash(leader.Name)
		time.Sleep(time.Second)
		if _, err := private.NodeOf(next.Node).Commit(t.Context(), []byte("x")); !errors.Is(err, muster.ErrTooFewCopies) {
			t.Errorf("got %v", err)
		}
	})
}

// A member that was replaced while it was down doesn't know that two other members can commit without the witness.
func TestLossHasNoUpperBoundAfterAMissedChangeOfVoters(t *testing.T) {
	withRoles(t, 3, thirdIsWitness(), func(t *testing.T, c *mustertest.Cluster) {
		leader := c.Leader(t.Context())
		behind := c.Others(leader.Name, "n3")[0]
		c.Crash(behind)
		c.Join(t.Context(), "n4")
		time.Sleep(2 * time.Minute)
		awaitVoters(t, c, leader.Name, "n3", "n4")
		mustPropose(t, leader, "not on the witness")

		c.Crash(leader.Name, "n4")
		c.Start(behind)
		time.Sleep(15 * time.Second)
		why := c.Member(behind).Why()
		i := slices.IndexFunc(why, func(r event.Reason) bool { return r.Code == reasoncode.WitnessAhead })
		if i < 0 || !strings.Contains(why[i].Text, "the log entries from") {
			t.Errorf("the reasons are %v", why)
		}
	})
}

func TestTypedReplicaOfAWitnessHasNoState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replicas := map[string]*typed.Replica[int, int, int]{}
		c := mustertest.New(t, mustertest.Options{
			Config: func(name string, cfg *muster.Config) { cfg.Role = thirdIsWitness()[name] },
			Machine: func(name string) statemachine.Machine {
				replicas[name], _ = typed.New(func(sum *int, n int, _ typed.Info) (int, error) { *sum += n; return *sum, nil }, nil)
				return replicas[name].Machine()
			},
			Start: func(m *mustertest.Member) func() { replicas[m.Name].Attach(m.Node); return nil },
		})
		c.Start()
		ctx, w := t.Context(), replicas["n3"]
		if _, err := replicas["n1"].Submit(ctx, 1); err != nil {
			t.Fatal(err)
		}
		_, submit := w.Submit(ctx, 1)
		for _, err := range []error{submit, w.Read(ctx, func(*int) {}), w.Wait(ctx, func(*int) bool { return true })} {
			if !errors.Is(err, muster.ErrWitness) {
				t.Errorf("got %v, want ErrWitness", err)
			}
		}
	})
}
