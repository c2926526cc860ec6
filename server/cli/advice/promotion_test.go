package advice

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/service/outage"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const eastHosts, westHosts = "n1 n2 n3", "n4 n5 n6"

// eastAndWest starts three voters in the zone east, and three standbys in the zone west.
func eastAndWest(w *world) {
	w.found(eastHosts, "--zone=east")
	w.run("n1", "policy set voter-zones=east")
	w.join(westHosts, "--zone=west")
}

func (w *world) cutRegions() {
	for name := range strings.FieldsSeq(eastHosts) {
		w.cut(name, westHosts)
	}
}

// awaitVoters waits until exactly these hosts vote, and no name is listed twice.
func (w *world) awaitVoters(hosts string) {
	w.t.Helper()
	want := strings.Fields(hosts)
	w.until(hosts+" vote", func() bool {
		st := w.status(want[0])
		return st.Leader != 0 && !st.Joint && !slices.ContainsFunc(st.Members, func(m cluster.MemberStatus) bool {
			return m.Replaces != 0 || (m.Role == cluster.Voter) != slices.Contains(want, m.Name)
		})
	})
}

func (w *world) idsOf(hosts string) (ids []cluster.NodeID) {
	for name := range strings.FieldsSeq(hosts) {
		ids = append(ids, w.status(name).Self.ID)
	}
	return ids
}

// Members that have no more than the best survivor keep their IDs, also those that were down.
func TestPromotionWipesNoMember(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		eastAndWest(w)
		ids := w.idsOf(eastHosts + " " + westHosts)
		w.run("n1", "policy set min-copies=2 floor=3 leader-zones=east paused=test")
		writeWithout(w, "n6")
		w.stop(eastHosts)
		w.run("n4", "recover quorum --yes")
		w.checkServing()
		w.checkRefused("n5", "recover quorum --yes", "has a quorum")
		w.start("n6")
		w.awaitVoters(westHosts)

		// The old voters learn of the new generation, but get none of its entries. They must not elect a leader.
		for name := range strings.FieldsSeq(westHosts) {
			w.block(name, eastHosts)
		}
		w.start(eastHosts)
		w.await(func() { time.Sleep(10 * time.Second) })
		if st := w.status("n1"); st.Generation != 1 || st.Leader != 0 {
			w.t.Fatalf("n1 has the leader %s in generation %d", st.Leader, st.Generation)
		}
		w.repairNetwork()
		w.checkServing()
		if r := w.watchFrom("n6", 4); r.GetCompactRevision() < 3+kv.MinJump {
			w.t.Errorf("the watch got %v", r)
		}

		// Let the last write reach n1. After the recovery from n1, a member with a longer log could not join.
		time.Sleep(time.Second)
		w.stop(westHosts + " " + eastHosts)
		w.followRecovery(w.run("n1", "recover quorum --yes --data-dir "+w.path("n1")))
		w.start("n2 n3")
		w.awaitVoters(eastHosts)
		if now := w.idsOf(eastHosts); !slices.Equal(now, ids[:3]) {
			w.t.Errorf("the IDs were %v, and are %v", ids, now)
		}
		for _, m := range w.status("n1").Members {
			if !slices.Contains(ids, m.ID) {
				w.t.Errorf("%s has a new ID", m.Name)
			}
		}
	})
}

func TestOldRegionStopsAndKeepsItsWrites(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.set(eastHosts+" "+westHosts, w.tokenFlag())
		w.set("n3 n6", "--role=witness")
		eastAndWest(w)
		w.run("n1", "policy set join=approved")
		time.Sleep(time.Second)
		w.cutRegions()
		w.run("n1", "put lost 1")
		w.run("n1", "del "+dataKey)
		w.stop(eastHosts)
		w.checkRefused("n4", "recover rejoin --data-dir "+w.path("n1"), "doesn't know of a re-formed cluster")
		w.run("n4", "recover quorum --yes")
		w.awaitVoters(westHosts)
		w.start(eastHosts)
		w.retry("n1", "put lost 2")
		w.run("n1", "compact 5")
		time.Sleep(time.Second)

		w.firewall.mu.Lock()
		delete(w.firewall.closed, [2]string{"n5", "n3:2380"}) // one link returns, in one direction
		w.firewall.mu.Unlock()
		for _, name := range []string{"n1", "n2"} {
			h := w.host(name)
			w.until(name+" has stopped", func() bool { return errors.Is(h.server.Err(), muster.ErrOldGeneration) })
			if _, err := h.startAgain(); !strings.Contains(fmt.Sprint(err), "muster recover rejoin") {
				w.t.Fatalf("%s starts with the error %v", name, err)
			}
		}
		// The command was interrupted on n2.
		w.check(os.Mkdir(w.path("n2/before-generation-1"), 0o700))
		w.move("n2/identity", "n2/before-generation-1/identity")
		for _, name := range []string{"n1", "n1", "n2"} {
			w.run("n4", "recover rejoin --data-dir "+w.path(name))
		}
		w.checkRefused("n4", "recover writes --data-dir "+w.path("n1"), "n1/before-generation-1")
		w.start(eastHosts)
		time.Sleep(5 * time.Second) // time to found a cluster by mistake
		w.repairNetwork()
		w.checkServing()
		w.awaitVoters(westHosts)
		const want = "Writes after revision 2:\n3 PUT \"lost\" \"1\"\n4 DELETE \"data\"\n5 PUT \"lost\" \"2\"\n"
		if out := w.run("n4", "recover writes --data-dir "+w.path("n2/before-generation-1")); out != want {
			w.t.Errorf("got:\n%swant:\n%s", out, want)
		}
		w.checkRefused("n4", "recover writes --data-dir "+w.path("n2"), "n2/before-generation-1")
		w.run("n4", "policy set voter-zones=east")
		w.awaitVoters(eastHosts)
	})
}

func TestOperatorChoosesBetweenSurvivingRegions(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		eastAndWest(w)
		w.cutRegions()
		w.check(w.put("n1", lastKey, 1))
		w.stop("n2 n3")
		time.Sleep(5 * time.Second)
		w.repairNetwork()
		w.checkRefused("n4", "recover quorum --yes", `the survivors in "east,west"`)
		w.checkRefused("n4", "recover quorum --yes --voter-zones wset", `no member is in zone "wset"`)
		w.run("n4", "recover quorum --yes --voter-zones west")
		w.awaitVoters(westHosts)
		w.checkHas("n5", lastKey)
		w.stop("n1 " + westHosts)
		if out := w.run("n1", "recover force-new --yes --data-dir "+w.path("n1")); !strings.Contains(out, "voter-zones=east") {
			w.t.Errorf("force-new has left the votes in the west:\n%s", out)
		}
	})
}

// The east has learned of the promotion of the west, but has none of its entries when the west is lost too.
func TestPromotionAfterAMissedOneRaisesTheRevisionFurther(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		eastAndWest(w)
		w.stop(eastHosts + " n5 n6")
		w.run("n4", "recover quorum --yes")
		w.run("n4", "put west 1")
		west := w.watchFrom("n4", 1).GetCompactRevision() + 1
		w.block("n4", eastHosts)
		w.start(eastHosts)
		w.await(func() { time.Sleep(6 * time.Second) })
		w.stop("n4")
		w.run("n1", "recover quorum --yes")
		w.awaitVoters(eastHosts)
		if r := w.watchFrom("n1", west+1); r.GetCompactRevision() < west+kv.MinJump/2 {
			w.t.Errorf("a client of the west got %v", r)
		}
	})
}

// Both regions have a generation 1, and that of the east has the later term.
func TestRegionThatWasPromotedTooKeepsItsWrites(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		eastAndWest(w)
		w.stop(eastHosts + " n5 n6")
		w.run("n4", "recover quorum --yes")
		w.run("n4", "put west 1")
		w.stop("n4")
		for range 2 {
			w.stop("n1")
			w.run("n1", "recover quorum --yes --data-dir "+w.path("n1"))
			w.start(eastHosts)
			w.awaitVoters(eastHosts)
			w.stop("n2 n3")
		}
		w.start("n2 n3 n4")
		w.until("n4 has stopped", func() bool { return errors.Is(w.host("n4").server.Err(), muster.ErrOldGeneration) })
		w.stop("n4")
		w.checkServing()
	})
}

func (w *world) checkSays(out string, texts ...string) {
	w.t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			w.t.Errorf("the output lacks %q:\n%s", text, out)
		}
	}
}

// The second command can't see the member that the first one has chosen.
func TestSurvivorAcceptsOneChoice(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		onlyLearnerIsCurrent(w)
		w.stop("n5")
		w.start("n1")
		w.run("n1", "recover quorum --yes --endpoint n1:2379 --data-dir "+w.path("n5"))
		w.checkRefused("n1", "recover quorum --yes", "re-forming the cluster from n5")
		time.Sleep(outage.HoldTime)
		w.run("n1", "recover quorum --yes")
	})
}

func TestSurvivorWithAnOldPasswordDoesNotBlockRecovery(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		w.found(three, "--bcrypt-cost=4")
		w.join("n5", "--role=replica")
		for _, args := range []string{"user add root:pw", "user grant-role root root", "auth enable"} {
			w.run("n1", args)
		}
		time.Sleep(time.Second)
		w.cut("n5", three)
		w.run("n1", "user add bob:pw --user root:pw")
		w.run("n1", "user grant-role bob root --user root:pw")
		time.Sleep(time.Second)
		w.stop("n2 n3")
		w.run("n1", "recover quorum --yes --user bob:pw")
	})
}

// The partition drops packets silently, so the connections to the lost region still look open. With the shorter timeout,
// they may even outlast the command's requests to that region. The recovery must still go ahead.
func TestPromotionRightAfterACut(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, timeout := range []string{"5s", "2200ms"} {
		t.Run(timeout, func(t *testing.T) {
			t.Parallel()
			inWorld(t, func(w *world) {
				w.set("n6", "--role=replica")
				w.set("n3", "--role=witness")
				eastAndWest(w)
				time.Sleep(3 * time.Second)
				w.net.Partition(strings.Fields(eastHosts), strings.Fields(westHosts+" client"))
				defer time.Sleep(time.Second) // for the dials that outlive their requests
				defer w.net.Heal()
				cut := time.Now()
				w.checkSays(w.run("n5", "recover quorum --yes --timeout "+timeout),
					"re-formed from n4", "n6 will not vote", "Only one of n4, n5 will vote", "away from n1, n2:", "only 1 disk")
				if took := time.Since(cut); took > 10*time.Second {
					w.t.Errorf("the promotion took %v", took)
				}
			})
		})
	}
}

func TestRejoinAsksForANewWitnessToken(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		const issue = "token witness n3 n3:2380 --zone east"
		w.set("n1 n2 n4", "--token="+muster.NewToken(0))
		w.found("n1 n2", "--zone=east")
		w.setWitnessToken("n3", w.run("n1", issue))
		w.start("n3")
		w.awaitVote("n3")
		w.run("n1", "policy set voter-zones=east")
		w.join("n4", "--zone=west")
		w.cut("n4", eastHosts)
		w.run("n1", "put lost 1")
		time.Sleep(time.Second)
		w.stop("n1 n2")
		w.run("n4", "recover quorum --yes")
		w.start("n1 n2")
		w.retry("n1", "put lost 2")
		w.repairNetwork()
		w.cut("n4", "n3") // a witness that meets the west itself keeps its ID
		time.Sleep(15 * time.Second)
		w.stop(eastHosts)
		w.repairNetwork()
		w.checkSays(w.run("n4", "recover rejoin --data-dir "+w.path("n3")), issue)
		w.setWitnessToken("n3", w.run("n4", issue))
		w.startEmpty("n3")
		w.until("n3 has joined", func() bool { return w.status("n3").Leader != 0 })
	})
}

// Writes don't wait for standbys, so a region's only voter has the only copy when it acknowledges one.
func TestStandbysAreNoSecondCopy(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	for name, shrink := range map[string]func(*world){
		"recovery": func(w *world) {
			w.stop("n2 n3")
			w.checkSays(w.run("n1", "recover quorum --yes --voter-zones east"), "only 1 disk")
		},
		"removal": func(w *world) {
			for _, name := range []string{"n2", "n3"} {
				w.retry("n1", "remove "+name+" --below-floor")
				w.stopRemoved()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, func(w *world) {
				eastAndWest(w)
				shrink(w)
				w.checkServing()
				time.Sleep(10 * time.Second)
				for _, command := range []string{"why", "status", "plan"} {
					w.checkSays(w.run("n4", command), "each write is on only 1 disk")
				}
				w.join("n7 n8", "--zone=east")
				w.until("writes are on two disks", func() bool { return w.status("n1").Degraded == nil })
			})
		})
	}
}

// etcd's client keeps only the endpoints of the voters when it syncs.
func TestSyncingClientFindsThePromotedRegionAfterARestart(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	inWorld(t, func(w *world) {
		eastAndWest(w)
		network := w.net.Node(servertest.ClientHost)
		start := func() *clientv3.Client {
			c, err := clientv3.New(clientv3.Config{
				Endpoints:        []string{"n1:2379", "n4:2379"},
				AutoSyncInterval: time.Second,
				DialOptions:      []grpc.DialOption{grpc.WithContextDialer(network.Dial)},
				Logger:           zap.NewNop(),
			})
			w.check(err)
			time.Sleep(3 * time.Second)
			return c
		}
		get := func(c *clientv3.Client) error {
			ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
			defer cancel()
			_, err := c.Get(ctx, dataKey)
			return err
		}
		old := start()
		defer old.Close()
		w.check(get(old))
		w.stop(eastHosts)
		w.checkSays(w.run("n4", "recover quorum --yes"), "AutoSyncInterval", "restart them with the client addresses of n4, n5, n6")
		w.awaitVoters(westHosts)
		if get(old) == nil {
			w.t.Error("the client has found the promoted region by itself, so the advice is unnecessary")
		}
		restarted := start()
		defer restarted.Close()
		w.check(get(restarted))
		if got := restarted.Endpoints(); len(got) != 3 {
			w.t.Errorf("the restarted client uses %v", got)
		}
	})
}
