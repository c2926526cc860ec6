package scenario_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/mustertest"
)

// TestRolledBackOrClonedDisk checks what happens when a member's disk is
// restored from an older copy or cloned. The old copy has forgotten what the
// member acknowledged, and a clone could vote a second time. Members that have
// met a later run refuse it. It learns why, ends, and can't be used again. The
// cluster goes on and loses nothing.
func TestRolledBackOrClonedDisk(t *testing.T) {
	t.Run("restored", func(t *testing.T) { inVirtualTime(t, restored) })
	t.Run("all were down", func(t *testing.T) { inVirtualTime(t, testRestoredWhileAllWereDown) })
	t.Run("restarted while disconnected", func(t *testing.T) { inVirtualTime(t, testRestoredAndRestarted) })
	t.Run("to a state before it joined", func(t *testing.T) { inVirtualTime(t, testRestoredToBlank) })
	t.Run("copied while it ran", func(t *testing.T) { inVirtualTime(t, testRestoredHotCopy) })
	t.Run("newcomer", func(t *testing.T) { inVirtualTime(t, testRestoredBeforeNewMember) })
	t.Run("cloned", func(t *testing.T) { inVirtualTime(t, testCloned) })
	t.Run("cloned while it runs", func(t *testing.T) { inVirtualTime(t, testClonedWhileRunning) })
	t.Run("moved", func(t *testing.T) { inVirtualTime(t, testMovedDisk) })
}

// checkUntrusted waits until a member has stopped because its disk was restored, and
// checks that it can't be started again.
func checkUntrusted(t *testing.T, c *mustertest.Cluster, name string) {
	t.Helper()
	m := c.Member(name)
	waitStopped(t, m)
	for _, err := range []error{m.Err(), startAgain(c, name)} {
		if !errors.Is(err, muster.ErrRolledBack) || !errors.Is(err, muster.ErrData) {
			t.Errorf("%s ended with %v, want %v", name, err, muster.ErrRolledBack)
			continue
		}
		for _, words := range []string{"n2 runs on", "copy of its data directory", "start n2 with an empty data directory"} {
			if !strings.Contains(err.Error(), words) {
				t.Errorf("%q does not say %q", err, words)
			}
		}
	}
}

func startAgain(c *mustertest.Cluster, name string) error {
	c.Crash(name)
	_, err := c.TryStart(name)
	return err
}

// startBackedUp returns a cluster of three in which n2 was stopped, copied, and
// started again. Then "a" was written.
func startBackedUp(t *testing.T, opt mustertest.Options) (c *mustertest.Cluster, disk string) {
	t.Helper()
	ctx := t.Context()
	c = startCluster(t, opt)
	c.Stop(ctx, "n2")
	disk = c.CopyDir("n2")
	c.Start("n2")
	c.Ready(ctx)
	propose(t, c.Member("n2"), "a")
	c.Agree(ctx)
	return c, disk
}

func restored(t *testing.T) {
	ctx := t.Context()
	c, disk := startBackedUp(t, mustertest.Options{})
	n2 := id(c.Member("n2"))
	c.ReplaceDir("n2", disk)
	c.Start("n2")
	checkUntrusted(t, c, "n2")
	if err := c.Member("n2").Err(); !strings.Contains(err.Error(), "has no record of the last start that") {
		t.Errorf("%q does not name the missing start", err)
	}
	propose(t, c.Leader(ctx), "b")
	c.Wipe("n2")
	c.Start("n2")
	c.Ready(ctx)
	c.Until(ctx, "n2 votes again", func() bool { return len(voters(c.Member("n1"))) == 3 })
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a", "b")
	if again := id(c.Member("n2")); again == n2 {
		t.Error("it has come back as the same member")
	}
}

// The other members have stored which runs they met. Two of the three have lost
// nothing, and the third must not vote for either of them.
func testRestoredWhileAllWereDown(t *testing.T) {
	ctx := t.Context()
	c, disk := startBackedUp(t, mustertest.Options{})
	c.Crash()
	c.ReplaceDir("n2", disk)
	c.Start("n1", "n2")
	checkUntrusted(t, c, "n2")
	n1 := c.Member("n1")
	time.Sleep(time.Minute)
	if s := n1.Status(); s.Leader != 0 {
		t.Errorf("n1 and a restored copy of n2 have elected %s", s.Leader)
	}
	if why(n1, "no_quorum_reachable", "n2") == false {
		t.Errorf("n1 doesn't say which node it waits for: %v", n1.Why())
	}
	c.Start("n3")
	c.Ready(ctx)
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a")
}

// After some restarts the epoch of the restored copy is higher than any that
// was met. Its boot words still show that it doesn't continue the known run.
func testRestoredAndRestarted(t *testing.T) {
	ctx := t.Context()
	c, disk := startBackedUp(t, mustertest.Options{})
	c.Isolate("n2")
	c.ReplaceDir("n2", disk)
	for range 6 {
		c.Start("n2")
		time.Sleep(10 * time.Second)
		c.Crash("n2")
	}
	c.Start("n2")
	c.Isolate("n2")
	time.Sleep(time.Second)
	c.Heal()
	checkUntrusted(t, c, "n2")
	propose(t, c.Leader(ctx), "b")
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a", "b")
}

// The copy was made before the node was in a cluster. It would join as if it
// had never voted.
func testRestoredToBlank(t *testing.T) {
	ctx := t.Context()
	c := mustertest.New(t, mustertest.Options{Founders: 1})
	c.Start("n2")
	time.Sleep(time.Second)
	c.Crash("n2")
	disk := c.CopyDir("n2")
	c.Start("n1")
	for _, name := range []string{"n2", "n3"} {
		c.Join(ctx, name)
	}
	c.Until(ctx, "three vote", func() bool { return len(voters(c.Member("n1"))) == 3 })
	propose(t, c.Member("n2"), "a")
	c.Agree(ctx)
	c.ReplaceDir("n2", disk)
	c.Start("n2")
	checkUntrusted(t, c, "n2")
	propose(t, c.Leader(ctx), "b")
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a", "b")
}

// The copy was made while the member ran, and the member was not restarted
// before it was restored, so nobody has met a later run. But the leader knows
// what the member has acknowledged.
func testRestoredHotCopy(t *testing.T) {
	ctx := t.Context()
	c := startCluster(t, mustertest.Options{})
	if err := c.Leader(ctx).Transfer(ctx, id(c.Member("n1"))); err != nil {
		t.Fatal(err)
	}
	c.Agree(ctx)
	disk := c.CopyDir("n2")
	propose(t, c.Member("n2"), "a")
	c.Agree(ctx)
	time.Sleep(time.Second) // n2 may apply the entry before the leader has its acknowledgement
	c.ReplaceDir("n2", disk)
	c.Start("n2")
	checkUntrusted(t, c, "n2")
	propose(t, c.Leader(ctx), "b")
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a", "b")
}

// A member that joined while n2 was down has learned of n2's runs from the
// leader.
func testRestoredBeforeNewMember(t *testing.T) {
	ctx := t.Context()
	c, disk := startBackedUp(t, mustertest.Options{})
	c.Crash("n2")
	c.Join(ctx, "n4")
	c.Restart("n4")
	c.Ready(ctx)
	c.Crash("n1", "n3")
	c.ReplaceDir("n2", disk)
	c.Start("n2")
	checkUntrusted(t, c, "n2")
	c.Start("n1", "n3")
	c.Ready(ctx)
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a")
}

// useNameOfN2 starts the member "x" with the name of n2.
func useNameOfN2(name string, c *muster.Config) {
	if name == "x" {
		c.Name = "n2"
	}
}

// checkUntouched checks that n2 still runs at its own address.
func checkUntouched(t *testing.T, c *mustertest.Cluster, n2 *mustertest.Member) {
	t.Helper()
	ctx := t.Context()
	propose(t, n2, "b")
	for _, name := range []string{"n1", "n2", "n3"} {
		if m, _ := c.Member(name).Status().Member(id(n2)); m.PeerAddr != mustertest.Addr("n2") || m.Role != cluster.Voter {
			t.Errorf("%s has n2 as a %s at %s", name, m.Role, m.PeerAddr)
		}
	}
	c.Restart("n2")
	c.Ready(ctx)
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a", "b")
}

// An old copy of the disk is also refused at another address, while n2 runs.
func testCloned(t *testing.T) {
	c, disk := startBackedUp(t, mustertest.Options{Config: useNameOfN2})
	c.ReplaceDir("x", disk)
	c.Start("x")
	checkUntrusted(t, c, "x")
	checkUntouched(t, c, c.Member("n2"))
}

// A copy of the current disk has a newer run than n2, but is refused because n2
// still responds.
func testClonedWhileRunning(t *testing.T) {
	c, _ := startBackedUp(t, mustertest.Options{Config: useNameOfN2})
	c.ReplaceDir("x", c.CopyDir("n2"))
	c.Start("x")
	checkUntrusted(t, c, "x")
	checkUntouched(t, c, c.Member("n2"))
}

// A disk that was moved to another machine is not a clone, although its old
// address stopped responding without a message.
func testMovedDisk(t *testing.T) {
	ctx := t.Context()
	c, _ := startBackedUp(t, mustertest.Options{Config: useNameOfN2})
	n2 := id(c.Member("n2"))
	c.Crash("n2")
	c.ReplaceDir("x", c.CopyDir("n2"))
	c.Start("x")
	c.Ready(within(t, 20*time.Second))
	for _, name := range []string{"n1", "n3"} {
		c.Until(ctx, name+" knows where n2 is", func() bool {
			m, _ := c.Member(name).Status().Member(n2)
			return m.PeerAddr == mustertest.Addr("x")
		})
	}
	propose(t, c.Member("x"), "b")
	c.Agree(ctx)
	checkAppliedOnce(t, c, "a", "b")
}
