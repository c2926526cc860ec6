package advice

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/service/outage"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// leaveNewerSurvivor leaves only n2 running, with a write that the stopped n1 lacks. The commands can reach no port of n2.
func leaveNewerSurvivor(w *world) {
	unreachableClients(w)
	w.stop("n1")
	w.retry("n2", "put "+lastKey+" v")
	time.Sleep(time.Second)
	w.stop("n3 n4 n5")
	time.Sleep(10 * time.Second) // as the leader, n2 would send its log to n1
	w.net.Block(servertest.ClientHost, "n2")
}

// A survivor knows that another member runs, although neither it nor the command gets that member's state.
func TestConnectedMemberIsNotGivenUp(t *testing.T) {
	depth.NoRace(t)
	for name, prepare := range map[string]func(*world){
		"one direction": func(w *world) {
			w.block("n1", "n2")
			w.start("n1")
			time.Sleep(20 * time.Second)
		},
		"link returns during the command": func(w *world) {
			w.cut("n1", "n2")
			w.start("n1")
			time.Sleep(20 * time.Second)
			time.AfterFunc(500*time.Millisecond, w.repairNetwork)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				leaveNewerSurvivor(w)
				prepare(w)
				w.checkRefused("n1", "recover quorum --yes", "n2 runs")
				time.Sleep(outage.HoldTime)
				w.net.Unblock(servertest.ClientHost, "n2")
				w.repairNetwork()
				if out := w.run("n2", "recover quorum --yes --endpoint n1:2379,n2:2379"); !strings.Contains(out, "re-formed from n2") {
					w.t.Fatal(out)
				}
			})
		})
	}
}

// reformApart re-forms the cluster from n2 and from n1, and lets both take a write. It then re-forms the cluster of n1
// again with the given command. The log of n2 has the same generation as the one that is kept, and a lower term.
func reformApart(w *world, how string) {
	w.found(three)
	w.stop(three)
	for _, hosts := range []string{"n2 n6 n7", "n1 n4 n5"} {
		name, others, _ := strings.Cut(hosts, " ")
		w.run(name, "recover force-new --yes --bump-revision 0 --data-dir "+w.path(name)) // the history stays complete
		w.start(name)
		w.retry(name, "put only-"+name+" v")
		w.join(others, seeds(name))
		time.Sleep(time.Minute)
		w.stop(hosts)
	}
	w.run("n1", "recover "+how+" --yes --data-dir "+w.path("n1"))
}

// Two clusters that were re-formed apart have different writes, so neither log replaces the other.
func TestWritesOfAnotherRecoveryAreKeptAndListed(t *testing.T) {
	depth.NoRace(t)
	for _, c := range []struct{ how, damaged string }{{"force-new", ""}, {"quorum", ""}, {"quorum", "state"}} {
		t.Run(c.how+" "+c.damaged, func(t *testing.T) {
			inWorld(t, func(w *world) {
				reformApart(w, c.how)
				command := "recover writes --data-dir " + w.path("n2")
				if c.damaged != "" {
					w.check(os.Truncate(w.path("n2/"+c.damaged), 100))
					command += " --after 1"
				}
				w.start("n1 n2")
				w.await(func() { time.Sleep(time.Minute) })
				w.stop("n2")
				if out := w.run("n2", command); !strings.Contains(out, `PUT "only-n2"`) {
					w.t.Fatal(out)
				}
			})
		})
	}
}

// The node at a lost member's address is not that member, so `approve` must not just report success.
func TestApprovalAtTheAddressOfALostMemberWarns(t *testing.T) {
	depth.NoRace(t)
	inWorld(t, func(w *world) {
		w.found(three)
		w.run("n1", "policy set join=approved")
		if out := w.run("n1", "approve n3:2380"); strings.Contains(out, "another node") {
			w.t.Fatal(out)
		}
		w.startEmpty("n3", "--name=other", "--join-only")
		time.Sleep(5 * time.Second)
		if out := w.run("n1", "approve n3:2380"); !strings.Contains(out, "`muster remove n3`") {
			w.t.Fatal(out)
		}
		w.run("n1", "approve n4:2380")
		w.join("n4")
		w.run("n1", "remove n3")
		w.run("n1", "approve n3:2380")
		w.ready("n3")
	})
}
