package virtual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const (
	syncTime = 4 * time.Millisecond
	// maxPause is the longest time that a read or a write may take during a move, in round trips between the regions.
	// docs/operate/members/regions.md states it.
	maxPause = 5
)

// regions is a cluster with three members in each of two zones.
type regions struct {
	*servertest.Cluster
	t          *testing.T
	roundTrip  time.Duration
	east, west []*servertest.Host
	clients    clients
	term       uint64 // at the last check
}

// run calls test with a cluster that votes in the east. The hosts are n1 to n6, and the named ones are witnesses.
func run(t *testing.T, roundTrip time.Duration, witnesses []string, test func(r *regions)) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := &regions{Cluster: c, t: t, roundTrip: roundTrip, clients: clients{t: t}}
		prepare := func(h *servertest.Host) {
			h.Config.Node.Zone, h.Config.Node.JoinToken = zoneOf(h.Name), "the join token of this test"
			r.addRelay(h)
			h.SetSyncDelay(syncTime)
			if slices.Contains(witnesses, h.Name) {
				h.Config.Node.Role = cluster.Witness
			} else {
				h.Config.Auth.RootPassword = password
			}
		}
		r.east = c.Found(3, prepare)
		r.setZone("east")
		r.west = []*servertest.Host{c.Add(), c.Add(), c.Add()}
		for _, h := range r.west {
			prepare(h)
			check(t, h.Start())
		}
		c.WaitReady(r.west...)
		time.Sleep(3 * time.Second) // until the west counts as stable
		r.term = r.status().Term
		t.Cleanup(r.clients.running.Wait)
		test(r)
	})
}

// use starts health checks of the hosts, and clients of those that have data.
func (r *regions) use(hosts []*servertest.Host) {
	for _, h := range hosts {
		r.clients.checkHealth(r.t.Context(), h)
		if h.Config.Node.Role != cluster.Witness {
			r.clients.start(r.t.Context(), h, login(r.t, r.Cluster, h))
		}
	}
}

func (r *regions) status() *cluster.Status { return r.Leader().Server().Status() }

func (r *regions) setZone(zone string) {
	r.Logf("voter-zones=%s", zone)
	check(r.t, r.Leader().Server().Node().SetPolicy(r.t.Context(), map[string]string{"voter-zones": zone}, "test"))
}

// await returns as soon as ok accepts the leader's status.
func (r *regions) await(what string, ok func(*cluster.Status) bool) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 30*time.Second)
	defer cancel()
	check(r.t, eventually.Every(ctx, 20*time.Millisecond, func() error {
		if h := r.Leader(); h == nil || !ok(h.Server().Status()) {
			return errors.New("waiting until " + what)
		}
		return nil
	}))
}

func votes(st *cluster.Status, zone string) (n int) {
	for _, m := range st.Members {
		if m.Role == cluster.Voter && m.Zone == zone {
			n++
		}
	}
	return n
}

// awaitMove waits until all votes are in the zone, and calls checkPause.
func (r *regions) awaitMove(zone string, elections uint64) {
	r.t.Helper()
	r.await("all votes are in the "+zone, func(st *cluster.Status) bool { return votes(st, zone) == 3 && !st.Joint })
	r.checkPause(elections, maxPause)
}

// checkPause waits for the watchers, and checks the number of elections and the slowest request since the last call.
func (r *regions) checkPause(elections uint64, roundTrips float64) {
	r.t.Helper()
	revision := r.clients.revision()
	for _, seen := range r.clients.watchers {
		r.await("the watchers see a later write", func(*cluster.Status) bool { return seen.Load() > revision })
	}
	term, pause := r.status().Term, float64(r.clients.longestPause())/float64(r.roundTrip)
	r.t.Logf("elections: %d; longest pause: %.1f round trips", term-r.term, pause)
	if term-r.term != elections || pause > roundTrips {
		r.t.Errorf("want %d elections, and a pause of at most %v round trips", elections, roundTrips)
	}
	r.term = term
}

func TestClientsSeeOnlyOneShortPauseInAMove(t *testing.T) {
	depth.Slow(t)
	for i, c := range []struct {
		roundTrip time.Duration
		witnesses []string
	}{
		{150 * time.Millisecond, nil},
		{300 * time.Millisecond, []string{"n3"}},
		{300 * time.Millisecond, nil},
		{150 * time.Millisecond, []string{"n3", "n6"}},
	} {
		t.Run(fmt.Sprintf("%v,witnesses=%d", c.roundTrip, len(c.witnesses)), func(t *testing.T) {
			if i >= 2 && !depth.Full() {
				t.Skip("TEST_DEEP=1 runs it")
			}
			run(t, c.roundTrip, c.witnesses, func(r *regions) {
				r.use(r.Hosts())
				for _, zone := range []string{"west", "east"} {
					r.setZone(zone)
					r.awaitMove(zone, 1)
				}

				r.setZone("west")
				r.await("a vote has moved", func(st *cluster.Status) bool { return votes(st, "west") > 0 })
				r.setZone("east")
				r.awaitMove("east", 0)

				r.setZone("west")
				r.await("the leader has moved", func(st *cluster.Status) bool { return st.Self.Zone == "west" })
				r.setZone("east")
				r.awaitMove("east", 2)

				time.Sleep(2 * leaseTTL * time.Second) // a lease that is no longer renewed expires
				r.checkPause(0, maxPause)
			})
		})
	}
}

// A commit suddenly takes fifty times as long. The admission window must not take that for an overload.
func TestManyWritersAreNotThrottledByAMove(t *testing.T) {
	depth.Slow(t)
	run(t, 150*time.Millisecond, nil, func(r *regions) {
		h := r.east[0]
		client := login(r.t, r.Cluster, h)
		for i := range 1000 {
			r.clients.write(r.t.Context(), h, client, fmt.Sprint("key", i))
			time.Sleep(100 * time.Microsecond)
		}
		r.setZone("west")
		r.awaitMove("west", 1)
		time.Sleep(2 * time.Second)
		r.checkPause(0, 2)
	})
}

// Raft accepts no writes during a transfer, and a member campaigns only after it has applied its own promotion.
func TestMoveWaitsForSlowStateMachines(t *testing.T) {
	depth.Slow(t)
	// After one vote, the leader notices the slowness too late to hold back the second vote.
	for moved := range 2 {
		t.Run(fmt.Sprintf("slow after %d votes", moved), func(t *testing.T) {
			run(t, 150*time.Millisecond, nil, func(r *regions) {
				slowWest := func(d time.Duration) {
					for _, h := range r.west {
						h.SetApplyDelay(d)
					}
				}
				r.use(r.east)
				if moved > 0 {
					r.setZone("west")
					r.await("a vote has already moved", func(st *cluster.Status) bool { return votes(st, "west") == moved })
				}
				slowWest(3 * time.Second) // too short to count as a stall
				if time.Sleep(2 * time.Second); moved == 0 {
					r.setZone("west")
				}
				time.Sleep(5 * time.Second)
				r.checkPause(0, 2.5)
				if moved == 0 && votes(r.status(), "west") > 0 {
					r.t.Error("the move has begun")
				}
				if why := fmt.Sprint(r.Leader().Server().Why()); !strings.Contains(why, "is still applying its log") {
					r.t.Errorf("the leader's reasons are %s", why)
				}
				slowWest(0)
				r.awaitMove("west", 1)
			})
		})
	}
}
