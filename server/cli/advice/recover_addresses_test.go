package advice

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/service/outage"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// unreachableClients founds a cluster of five whose members advertise a client address that leads to none of them.
func unreachableClients(w *world, flags ...string) {
	w.found("n1 n2 n3 n4 n5", append(flags, "--advertise=nowhere:2379")...)
}

// The member that forwards a request may have missed a change of root's password, so it can't authorize a recovery.
func TestForwardedSurvivorIsComparedButNotReformed(t *testing.T) {
	depth.NoRace(t)
	inWorld(t, func(w *world) {
		unreachableClients(w, "--bcrypt-cost=4")
		for _, args := range []string{"user add root:pw", "user grant-role root root", "auth enable"} {
			w.run("n1", args)
		}
		time.Sleep(time.Second)
		w.stop("n1")
		w.retry("n2", "put "+lastKey+" v --user root:pw")
		time.Sleep(time.Second)
		w.stop("n3 n4 n5")
		time.Sleep(10 * time.Second) // as the leader, n2 would send its log to n1
		w.start("n1")
		const command = "recover quorum --yes --user root:pw"
		w.checkRefused("n1", command, "n2 has the most data")
		if out := w.run("n2", command); !strings.Contains(out, "Leave n1 running") {
			w.t.Fatal(out)
		}
		w.retry("n1", "get "+lastKey+" --user root:pw")
	})
}

// Two survivors have the same log, and an operator on each chooses the local one. Only one command may succeed.
func TestForwardedChoiceExcludesAnother(t *testing.T) {
	depth.NoRace(t)
	inWorld(t, func(w *world) {
		unreachableClients(w)
		w.stop("n3 n4 n5")
		time.Sleep(10 * time.Second)
		// Announce the choice of n2 as its operator's command does, but only to n1, and only through n2.
		post := admin.Client{Addr: "n2:2379", Do: (&http.Client{Transport: &http.Transport{
			DisableKeepAlives: true, DialContext: address.Dialer(w.net.Node(servertest.ClientHost)),
		}}).Do}
		n1, err := private.NodeOf(w.host("n1").server.Node().Node).Inspect(w.t.Context())
		w.check(err)
		_, err = post.Post(w.t.Context(), outage.SurvivorPath+"?member="+n1.ID.String(),
			outage.RecoveryRequest{ID: n1.ID, Epoch: n1.Epoch, Chosen: "n2"})
		w.check(err)
		w.checkRefused("n1", "recover quorum --yes", "another command is re-forming the cluster from n2")
		if out := w.run("n2", "recover quorum --yes"); !strings.Contains(out, "re-formed from n2") {
			w.t.Fatal(out)
		}
	})
}

// A recovery by an earlier release, or by a program, may record no revision. The command that `recover rejoin` prints
// must list the lost writes all the same.
func TestWritesAreListedWithoutARecordedRevision(t *testing.T) {
	depth.NoRace(t)
	inWorld(t, func(w *world) {
		w.found(three)
		writeWithout(w, "n2")
		w.stop("n1 n3")
		if _, err := w.try("n1", "recover writes --data-dir "+w.path("n1")); err == nil {
			w.t.Fatal("a member that knows of no recovery has listed its writes")
		}
		_, err := muster.ForceNew(w.path("n2"), muster.ForceNewOptions{KeepRevisions: true})
		w.check(err)
		w.start("n2 n1")
		w.until("n1 has stopped", func() bool { return w.host("n1").server.Err() != nil })
		w.stop("n1")
		_, command, _ := strings.Cut(w.run("n1", "recover rejoin --data-dir "+w.path("n1")), "  muster ")
		command, _, _ = strings.Cut(command, "\n")
		if out := w.run("n1", command); !strings.Contains(out, `PUT "`+lastKey) || !strings.Contains(out, "doesn't record") {
			w.t.Fatal(out)
		}
	})
}
