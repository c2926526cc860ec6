package scenario_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/mustertest"
)

// TestAnnouncedMember checks that a member shows its own changes at once, that
// a refusal has the same code whoever leads, and that an announced member is
// found by both of its IDs.
func TestAnnouncedMember(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := mustertest.New(t, mustertest.Options{})
		c.Start()
		c.Ready(ctx)
		leader := c.Leader(ctx)
		var via *mustertest.Member
		for _, name := range []string{"n1", "n2"} {
			if m := c.Member(name); m != leader {
				via = m
			}
		}
		url := []string{"http://" + mustertest.Addr("n4")}
		a, err := private.NodeOf(via.Node).Announce(ctx, url, true)
		if err != nil || a.ID == 0 || a.Index == 0 {
			t.Fatalf("announced %+v, %v", a, err)
		}
		if s := via.Status(); len(s.Announced) != 1 || s.Announced[0].ID != a.ID || !slices.Equal(s.Announced[0].PeerURLs, url) {
			t.Errorf("the member that responded lists %+v", s.Announced)
		}
		refused := func(code string, err error) {
			t.Helper()
			var r *muster.RefusedError
			if !errors.As(err, &r) || r.Code != code || !errors.Is(err, muster.ErrRefused) {
				t.Errorf("%v, want a refusal with the code %s", err, code)
			}
		}
		_, err = private.NodeOf(via.Node).Announce(ctx, url, false)
		refused("peer_addr_taken", err)
		refused("not_there", via.Promote(ctx, a.ID))
		refused("unknown_member", via.Promote(ctx, 77))
		refused("unknown_member", via.Remove(ctx, 77))

		n4 := c.Join(ctx, "n4")
		c.Until(ctx, "it can be promoted", func() bool { return via.Promote(ctx, a.ID) == nil })
		m, ok := via.Status().Known(a.ID)
		if !ok || m.ID != id(n4) || m.Alias != a.ID || m.Wanted != cluster.Voter {
			t.Errorf("promoted, it is %+v", m)
		}
		if g := n4.Glance(); g.Self != id(n4) || g.Alias != a.ID {
			t.Errorf("n4 has the IDs %+v", g)
		}
		refused("not_learner", via.Promote(ctx, a.ID))

		b, err := private.NodeOf(via.Node).Announce(ctx, []string{"http://" + mustertest.Addr("n5")}, false)
		if err != nil {
			t.Fatal(err)
		}
		if err := via.Remove(ctx, b.ID); err != nil {
			t.Errorf("withdraw the announcement: %v", err)
		}
		if err := n4.Remove(ctx, a.ID); err != nil { // removes itself, by its alias
			t.Errorf("remove it: %v", err)
		}
		select {
		case <-n4.Done():
		case <-time.After(time.Minute):
			t.Error("it goes on after its removal")
		}
		if err := n4.Err(); !errors.Is(err, muster.ErrRemoved) {
			t.Errorf("it ended with %v", err)
		}
	})
}

// TestTransferToStandby checks that a member that was added as a voter can lead although the policy
// had no vote for it, that the policy leaves it at that, and that the old leader can then be removed.
func TestTransferToStandby(t *testing.T) {
	for _, size := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(size, " voters"), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx := t.Context()
				c := mustertest.New(t, mustertest.Options{Founders: size})
				c.Start()
				c.Ready(ctx)
				old := c.Leader(ctx)
				if err := old.SetPolicy(ctx, map[string]string{"target-voters": fmt.Sprint(size)}, ""); err != nil {
					t.Fatal(err)
				}
				if _, err := private.NodeOf(old.Node).Announce(ctx, []string{"http://" + mustertest.Addr("new")}, false); err != nil {
					t.Fatal(err)
				}
				added := c.Join(ctx, "new")
				time.Sleep(shortened(time.Minute))
				if n := len(voters(old)); n != size {
					t.Fatalf("%d members vote before the transfer", n)
				}
				began := time.Now()
				if err := old.Transfer(ctx, id(added)); err != nil || time.Since(began) >= time.Second {
					t.Fatalf("the transfer returned %v after %v", err, time.Since(began))
				}
				time.Sleep(shortened(time.Minute))
				if s := added.Status(); s.Leader != id(added) || len(voters(added)) != max(size, 2) {
					t.Fatalf("%s leads, and the voters are %v", s.Leader, voters(added))
				}
				if err := added.Remove(ctx, id(old)); err != nil {
					t.Fatal(err)
				}
				propose(t, added, "a")
				if n := len(voters(added)); n != size {
					t.Errorf("%d members vote after the removal", n)
				}
			})
		})
	}
}

// TestLargeChangesAreRefused: the leader validates a change on its event loop, and every member stores it.
func TestLargeChangesAreRefused(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := mustertest.New(t, mustertest.Options{})
		c.Start()
		c.Ready(ctx)
		refused := func(text string, err error) {
			t.Helper()
			if !errors.Is(err, muster.ErrRefused) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %.200v, want a refusal with %q", err, text)
			}
		}
		var urls []string
		for i := range 50_000 {
			urls = append(urls, fmt.Sprintf("http://new%d:2380", i))
		}
		leader := c.Leader(ctx)
		a, err := private.NodeOf(leader.Node).Announce(ctx, urls[1000:1032], true)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			m := c.Member(name)
			_, err := private.NodeOf(m.Node).Announce(ctx, urls, true)
			refused("at most 32 peer URLs", err)
			refused("at most 32 peer URLs", private.NodeOf(m.Node).Readdress(ctx, a.ID, urls))
			refused("512 bytes", private.NodeOf(m.Node).Readdress(ctx, a.ID, []string{"http://" + strings.Repeat("a", 600) + ":1"}))
			refused("16384 bytes", m.SetPolicy(ctx, map[string]string{"voter-zones": strings.Join(urls, ",")}, ""))
		}
		for i := range 255 {
			if _, err := private.NodeOf(leader.Node).Announce(ctx, urls[i:i+1], true); err != nil {
				t.Fatal(err)
			}
		}
		_, err = private.NodeOf(leader.Node).Announce(ctx, urls[255:256], true)
		refused("256 members", err)
	})
}
