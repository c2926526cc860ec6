package advice

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/mustertest"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const three = "n1 n2 n3"

var foundingAdvice = []adviceCase{
	{"SeedUnreachable", "n1", starts("n1 n2"), steps{
		"start that node":   starts("n3"),
		"correct the seeds": starts("n1 n2", seeds("n1 n2")),
	}},
	{"SeedUnreachable", "n1", func(w *world) { w.cut("n3", "n1 n2"); w.start(three) }, steps{
		"repair the network": repairsNetwork,
	}},
	{"SeedRemoved", "n1", mockFounder(func(h *wire.Hello) { h.Stage = wire.Removed }), steps{
		"start that node with an empty data directory": starts("n3"),
	}},
	{"VersionDiffers", "n1", mockFounder(func(h *wire.Hello) { h.Protocol = 99 }), steps{
		"one release at a time": starts("n3"),
	}},
	{"SeedsDiffer", "n1", oddFounder(seeds("n1 n3 n4")), steps{"the same seeds": starts("n3", seeds("n3 n2 n1"))}},
	{"SeedsDifferExpect", "n1", oddFounder("--expect=3"), steps{"the same --expect": starts(three, "--expect=3")}},
	{"SeedsDifferNone", "n1", oddFounder("--join-only"), steps{"without --join-only": starts("n3", "--join-only=")}},
	{"ExpectDiffers", "n3", oddFounder("--expect=3"), steps{"all without it": starts("n3", "--expect=")}},
	{"ClusterNameDiffers", "n1", oddFounder("--cluster=other"), steps{"the same --cluster": starts("n3", "--cluster=")}},
	{"SameName", "n1", oddFounder("--name=n2"), steps{"another --name": startsEmpty("n3", "--name=n3")}},
	{"SameAddress", "n1", oddFounder("--peer-advertise=n2:2380"), steps{
		"--peer-advertise": starts("n3", "--peer-advertise=n3:2380"),
	}},
	{"SameNodeTwice", "n1", func(w *world) {
		w.set("n2", "--peer-listen=n2:2380,n2:2381")
		w.start("n1 n2", seeds("n1 n2")+",n2:2381")
	}, steps{"list every founder once": starts("n1 n2", seeds("n1 n2"))}},
	{"SameNodeTwice", "n1", func(w *world) { w.identities("n2"); w.copy("n2", "n3"); oddFounder("--name=n2")(w) }, steps{
		"must be emptied": startsEmpty("n3", "--name=n3"),
	}},
	{"NotASeed", "n3", func(w *world) { w.cut("n1", "n2"); w.start(three, seeds("n1 n2")) }, steps{
		"wait for the seeds": repairsNetwork,
	}},
	{"OneSeed", "n1", starts("n1", seeds("n1")), steps{
		"list the addresses of all founders": starts(three, seeds(three)),
		"use --single":                       starts("n1", "--seeds=", "--single"),
	}},
	{"WaitingForCoordinator", "", slowFounding(2), steps{"wait": nil}},
	{"WaitingForPromises", "", slowFounding(0), steps{"wait": nil}},
	{"WaitingForAcceptance", "", slowFounding(0), steps{"wait": nil}},
	{"WaitingForFirstAnswer", "", slowFounding(0, "--expect=3"), steps{"wait": nil}},
	{"OthersFound", "", slowFounding(2, "--expect=2"), steps{"wait": nil}},
	{"FounderRefuses", "", func(w *world) {
		founders := w.identities("n1 n2")
		w.at = founders[0].Name
		w.cut(w.at, "n3") // only the other founder sees that n3 expects more
		w.start("n3", "--expect=3")
		w.start(founders[1].Name, "--expect=2")
		time.Sleep(3 * time.Second)
		w.start(w.at, "--expect=2", seeds("n1 n2"))
	}, steps{"fix the cause": stops("n3")}},
	{"TooManyEligible", "n1", starts("n1 n2 n3 n4", "--join-only=", "--expect=2", seeds("n1 n2 n3 n4")), steps{
		"fewer than 4 are left": func(w *world) { w.stop("n4"); w.ready(three); w.start("n4") },
		"with --expect 3":       starts("n1 n2 n3 n4", "--expect=3"),
	}},
	{"TooFewEligible", "n1", starts("n1 n2", "--expect=3", seeds("n1 n2")), steps{
		"more nodes with --expect 3": starts("n4", "--join-only=", "--expect=3", seeds("n1")),
	}},
	{"NotMutuallyVisible", "n1", func(w *world) { w.cut("n2", "n3"); w.start(three, "--expect=3") }, steps{
		"repair the network": repairsNetwork,
	}},
	{"JoinsOnly", "n1", func(w *world) { w.start("n1 n2", "--expect=3"); w.start("n3", "--join-only") }, steps{
		"start that one with --expect": starts("n3", "--join-only=", "--expect=3"),
	}},

	{"AcceptedGenesisBlocks Abandon", "n1", func(w *world) {
		w.accept(three)
		w.start("n1")
		w.startEmpty("n2 n3")
	}, steps{"start them again with their data": startsOld("n2 n3"), "muster abandon-genesis": nil}},
	{"AcceptedGenesisBlocksAbandoned", "n1", func(w *world) { w.accept(three); abandonAtN1(w); w.start("n2 n3") }, steps{
		"empty data directories": startsEmpty("n2 n3"),
	}},
	{"AbandonedGenesisExists", "n1", func(w *world) {
		w.accept(three)
		w.copy("n1", "n1.old")
		w.found(three)
		w.stop(three)
		w.move("n1.old", "n1")
		for _, name := range []string{"n2", "n3"} { // as if n1 had never connected as a member
			w.check(os.RemoveAll(w.path(name + "/peers")))
		}
		abandonAtN1(w)
		w.start("n2 n3")
	}, steps{"an empty data directory and --join-only": rejoins("n1")}},
	{"RolledBack", "n1", func(w *world) {
		w.identities("n1")
		w.copy("n1", "n1.old")
		w.found(three)
		w.stop(three)
		for _, name := range []string{"n2", "n3"} {
			w.check(os.RemoveAll(w.path(name + "/peers")))
		}
		w.start("n2 n3")
		w.startOld("n1")
	}, steps{"an empty data directory and --join-only": rejoins("n1")}},
	{"CoFounderMissing Abandon", "n1", func(w *world) {
		w.set(three, "--expect=3")
		w.accept(three)
		w.start("n1 n4 n5", "--join-only=", "--expect=3")
	}, steps{"start it again with its data": starts("n2 n3"), "muster abandon-genesis": func(w *world) {
		w.follow("n1", "muster abandon-genesis")
		w.start("n1 n4 n5", seeds("n1 n4 n5"))
	}}},
	{"WaitingForHolder", "n4", coFounderLost, steps{
		"run `muster why` on that node": func(w *world) { w.at = "n1"; w.awaitAdvice("CoFounderMissing"); w.start("n3") },
	}},
	{"AbandonOnEach", "n1", coFounderLost, steps{"on each of n1 and n2": func(w *world) {
		w.follow("n1", "muster abandon-genesis")
		w.follow("n2", "muster abandon-genesis")
		w.start("n1 n2 n4", seeds("n1 n2 n4"))
	}}},
	{"CoFounderMissingChanged", "n1", func(w *world) { coFounderLost(w); w.start("n3", "--expect=4") }, steps{
		"the same --expect": starts("n3", "--expect=3"),
	}},
	{"ConflictAcceptedGenesis", "n2", func(w *world) { w.accept("n2 n3"); w.found("n1"); w.start("n2") }, steps{
		"an empty data directory and --join-only": rejoins("n2"),
	}},
	{"SingleAfterAccept", "n1", func(w *world) { w.accept(three); w.start("n1", "--single", "--seeds=") }, steps{
		"its previous seeds":      starts(three, "--single=", seeds(three)),
		"an empty data directory": startsEmpty("n1"),
	}},
	{"AcceptedGenesisBlocksUnreadable", "", func(w *world) {
		founders := w.identities("n1 n2")
		w.at = founders[0].Name
		w.mock(founders[1].Name, func(h *wire.Hello) { h.Seeds = []string{"n1:2380", "n2:2380"} }, nil)
		w.start(w.at, seeds("n1 n2"))
	}, steps{"start all founders": starts("n1 n2", seeds("n1 n2"))}},
	// No later format exists yet, so the step makes the record readable instead.
	{"StateUnreadable", "n1", func(w *world) {
		w.saveAccepted(w.identities("n1"), []byte("a later format"))
		w.start(three)
	}, steps{"the version of muster that wrote": func(w *world) { w.stop(three); w.accept(three); w.start(three) }}},

	{"ConflictTwoClusters", "n3", func(w *world) { twoSingles(w); w.start("n3", "--join-only") }, steps{
		"stop":                  stops("n2"),
		"without its addresses": func(w *world) { w.twoClusters = true; w.start("n3", seeds("n1")) },
	}},
	{"ConflictTwoClustersMember", "n1", func(w *world) { twoSingles(w); w.start("n2", "--single=", seeds("n1 n2")) }, steps{
		"empty data director": rejoins("n2"),
		"keep both":           func(w *world) { w.twoClusters = true; w.start("n1 n2", "--seeds=") },
	}},
	{"ClusterExpectsNode", "n1", func(w *world) {
		grownFromOne(w)
		w.block("n1", "n2 n3") // they can dial n1, but n1 can't ask to join
		w.startEmpty("n1")
		time.Sleep(3 * time.Second)
		w.stop("n2 n3")
		w.repairNetwork()
	}, steps{
		"start the members":       starts("n2 n3"),
		"an empty data directory": func(w *world) { w.hasData = false; w.startEmpty("n1") },
	}},
	{"ConflictFoundedAgain", "n1", func(w *world) {
		grownFromOne(w)
		w.stop(three)
		w.startEmpty("n1")
		w.ready("n1")
		w.start("n2 n3")
	}, steps{
		"an empty data directory": startsEmpty("n1"),
		"muster snapshot save": func(w *world) {
			w.start("n1")
			save := "snapshot save " + w.path("duplicate.db")
			if _, err := w.try("n1", save); cmdline.ExitCodeOf(err) != cmdline.ExitFailed {
				w.t.Fatalf("muster %s: %v, want a refusal", save, err)
			}
			if _, err := w.try("n1", save+" --allow-doubtful"); cmdline.ExitCodeOf(err) != cmdline.ExitIncomplete {
				w.t.Fatalf("muster %s --allow-doubtful: %v", save, err)
			}
			w.startEmpty("n1")
		},
		"stop the members": func(w *world) {
			w.hasData = false
			w.stop(three)
			w.follow("n1", "muster recover force-new")
			w.start("n1")
		},
	}},
	{"ClusterRefusesNode", "n2", refusedFounders, steps{
		"join token": func(w *world) { w.start("n2 n3", w.tokenFlag()) },
		"without that address": func(w *world) {
			w.twoClusters = true
			w.stop("n2 n3")
			w.startEmpty("n2 n3", seeds("n2 n3"))
		},
	}},
	{"ClusterKnownToPeer", "n3", func(w *world) {
		refusedFounders(w)
		time.Sleep(3 * time.Second)
		w.stop("n1 n3")
		w.startEmpty("n3", seeds("n2 n3"))
	}, steps{"run `muster why` on that node": func(w *world) {
		w.at = "n2"
		w.awaitAdvice("ClusterRefusesNode")
		w.start(three, w.tokenFlag())
	}}},
	{"ClusterMayExist", "n2", func(w *world) {
		w.found("n1", "--peer-auto-tls")
		w.start("n2 n3", "--expect=2", "--join-only=", seeds(three))
	}, steps{
		"join token or certificate authority": starts("n2 n3", "--peer-auto-tls"),
		"without that address": func(w *world) {
			w.twoClusters = true
			w.stop("n2 n3")
			w.start("n2 n3", seeds("n2 n3"))
		},
	}},
	{"ClusterSilent", "n2", func(w *world) {
		w.found("n1")
		w.block("n1", "n2") // n2 sees the cluster, but can't join it
		w.start("n2", "--expect=2")
		time.Sleep(3 * time.Second)
		w.stop("n1")
		w.repairNetwork()
	}, steps{
		"start that node again": starts("n1"),
		"restart this node":     func(w *world) { w.hasData = false; w.start("n2 n3", "--expect=2", seeds("n2 n3")) },
	}},
	{"Pinned", "n3", onlyPinLeft, steps{"start a member of that cluster": startsOld("n1 n2"), "delete": deletePin}},
	{"SeedPinned", "n1", onlyPinLeft, steps{"delete the pin file": func(w *world) {
		w.hasData = false
		w.check(os.Remove(w.path("n3.pin")))
		w.start("n3")
	}}},
	{"PinNamesAnotherCluster", "n3", func(w *world) { onlyPinLeft(w); w.start("n1 n2", seeds("n1 n2")) }, steps{
		"delete": deletePin,
	}},
	{"DiscoveryFailed", "n1", discoverInFile, steps{
		"fix the error": func(w *world) { w.file("peers", "n1:2380\nn2:2380\n") },
		"--seeds":       starts("n1", seeds("n2")),
	}},
	{"DiscoveryFoundNothing", "n1", func(w *world) { w.file("peers", ""); discoverInFile(w) }, steps{
		"correct the settings of --discover": func(w *world) { w.start("n1", "--discover=file:"+w.file("other", "n2:2380\n")) },
	}},
}

var joiningAdvice = []adviceCase{
	{"NoClusterFound", "n4", func(w *world) { w.found("n1"); w.stop("n1"); w.start("n4") }, steps{
		"start a member of that cluster": starts("n1"),
	}},
	{"NoClusterFound", "n1", starts("n1 n2", seeds("n1 n2"), "--join-only"), steps{
		"without --join-only": starts("n1 n2", "--join-only="),
	}},
	{"NoClusterFoundNoAddress", "n4", func(w *world) {
		w.found("n1")
		w.start("n4", "--seeds=", "--discover=file:"+w.file("peers", ""))
	}, steps{"--seeds": starts("n4", seeds("n1"))}},
	{"NoClusterFoundRefused SeedRefuses RefusedToken", "n4", func(w *world) {
		w.found("n1", w.tokenFlag())
		w.start("n4", seeds("n1"))
	}, steps{"the same join token": func(w *world) { w.start("n4", w.tokenFlag()) }}},
	{"JoinPending", "n4", func(w *world) {
		w.found("n1")
		w.firewall.slow("n4", "n1", 2000)
		w.start("n4")
	}, steps{"wait": nil}},
	{"JoinPendingUnreachable", "n4", func(w *world) { w.found("n1"); w.start("n4", "--peer-advertise=n4:1") }, steps{
		"--peer-advertise": starts("n4", "--peer-advertise=n4:2380"),
	}},
	{"JoinPendingNoLeader", "n2", twoWiped, steps{"run `muster why` on a member that has its data": func(w *world) {
		w.at = "n1"
		w.awaitAdvice("NoQuorumReachableLost")
		recovers(w)
	}}},
	{"JoinRefused", "n4", func(w *world) { w.found("n1"); w.start("n4", "--name=n1") }, steps{
		"fix the cause": startsEmpty("n4", "--name=n4"),
	}},
	{"NotApproved", "n1", func(w *world) {
		w.found("n1")
		w.run("n1", "policy set join=approved")
		w.start("n4")
	}, steps{"muster approve": nil, "stop it": stops("n4")}},
	{"OpenPort", "n1", func(w *world) { w.found(three); w.asTCP = true; w.start(three) }, steps{
		"--token-file":            startsWithToken(three),
		"--allow-unauthenticated": starts(three, "--allow-unauthenticated"),
	}},
	{"OpenPortFounder", "n1", func(w *world) { w.asTCP = true; w.start("n1 n2") }, steps{
		"--token-file":            startsWithToken(three),
		"--allow-unauthenticated": starts(three, "--allow-unauthenticated"),
	}},
	{"NotApprovedTaken", "n1", func(w *world) {
		w.found(three)
		w.run("n1", "policy set join=approved")
		w.startEmpty("n3", "--name=n9")
	}, steps{"with that name and an empty data directory": startsEmpty("n3", "--name=n3")}},
	{"RateLimited", "n4", joinQueue, steps{"wait": nil}},
	{"JoinsWait", "n1", joinQueue, steps{"wait": nil}},
	{"WaitingForLeader", "n4", func(w *world) {
		slowSnapshot(w)
		w.until("n4 is added", func() bool { return !w.status("n4").ClusterID.IsZero() })
		w.block("n1", "n4")
		w.start("n4")
	}, steps{"the leader can reach this node": repairsNetwork}},
}

// oddFounder starts three founders, of which n3 has other flags.
func oddFounder(flags ...string) func(*world) {
	return func(w *world) { w.set("n3", flags...); w.start(three) }
}

// mockFounder starts n1 and n2, and a mock in place of n3.
func mockFounder(hello func(*wire.Hello)) func(*world) {
	return func(w *world) { w.mock("n3", hello, nil); w.start("n1 n2") }
}

// slowFounding starts three founders on a network so slow that each phase can be seen. The
// founder with the given rank shows the advice; rank 0 is the coordinator.
func slowFounding(rank int, flags ...string) func(*world) {
	return func(w *world) {
		w.at = w.identities(three)[rank].Name
		for from := range strings.FieldsSeq(three) {
			for to := range strings.FieldsSeq(three) {
				w.firewall.slow(from, to, 2000)
			}
		}
		w.start(three, flags...)
	}
}

// identities creates the data directories, and returns the identities in the order of founders.
func (w *world) identities(hosts string) (ids []wire.Identity) {
	for name := range strings.FieldsSeq(hosts) {
		d, err := datadir.Open(w.path(name), datadir.Options{Name: name})
		w.check(err)
		inc := d.Identity().Incarnation
		ids = append(ids, wire.Identity{
			Incarnation: inc, NodeID: inc.NodeID(), Name: name, PeerAddr: mustertest.Addr(name), ClientAddr: name + ":2379",
		})
		w.check(d.Close())
	}
	slices.SortFunc(ids, func(a, b wire.Identity) int { return a.Incarnation.Compare(b.Incarnation) })
	return ids
}

// accept leaves the hosts as if they had crashed after agreeing to found a cluster.
func (w *world) accept(hosts string) {
	g := wire.Genesis{Protocol: wire.GenesisProtocol, Cluster: "muster", Nonce: make([]byte, 16), Founders: w.identities(hosts)}
	for name := range strings.FieldsSeq(hosts) {
		if w.host(name).flags["--expect"] == "" {
			g.Seeds = append(g.Seeds, mustertest.Addr(name))
		}
	}
	w.saveAccepted(g.Founders, g.Encode())
}

func (w *world) saveAccepted(founders []wire.Identity, genesis []byte) {
	ballot := wire.Ballot{Counter: 1, Node: founders[0].Incarnation}
	state := member.State{Durable: formation.Durable{Stage: wire.Accepted, Promised: ballot, Accepted: ballot, Genesis: genesis}}
	for _, f := range founders {
		d, err := datadir.Open(w.path(f.Name), datadir.Options{Name: f.Name})
		w.check(err)
		w.check(errors.Join(d.SaveState(state), d.Close()))
	}
}

func abandonAtN1(w *world) {
	w.start("n1")
	w.retry("n1", "abandon-genesis --gone n2,n3")
}

// coFounderLost starts n1 and n2, which have agreed to found a cluster with n3, and a new n4.
func coFounderLost(w *world) {
	w.set(three, "--expect=3")
	w.accept(three)
	w.start("n1 n2 n4", "--join-only=", "--expect=3")
}

func twoSingles(w *world) {
	w.found("n1")
	w.join("n2", "--single", "--seeds=")
}

// onlyPinLeft restarts a cluster with empty directories. Only n3 has a pin file.
func onlyPinLeft(w *world) {
	w.set("n3", "--pin-file="+w.path("n3.pin"))
	w.found(three)
	w.startEmpty(three)
}

// deletePin deletes the file that the advice names, and restarts the node.
func deletePin(w *world) {
	w.hasData = false
	w.check(os.Remove(regexp.MustCompile(`delete (.+) and restart`).FindStringSubmatch(w.advice)[1]))
	w.start(w.at)
}

func discoverInFile(w *world) {
	w.start("n1 n2", "--seeds=", "--expect=2", "--discover=file:"+w.path("peers"))
}

func (w *world) tokenFlag() string {
	return "--join-token-file=" + w.file("token", "the token of this cluster")
}

func startsWithToken(hosts string) func(*world) {
	return func(w *world) { w.start(hosts, "--token="+muster.NewToken(0)) }
}

// joinQueue starts n4 while as many mocks are joining as the leader admits at a time.
func joinQueue(w *world) {
	w.found("n1")
	for name := range strings.FieldsSeq("m1 m2 m3 m4 m5 m6 m7 m8") {
		w.admit(w.mock(name, nil, nil))
	}
	w.start("n4")
}

// grownFromOne starts n1 with --single, and adds n2 and n3.
func grownFromOne(w *world) {
	w.found("n1")
	w.join("n2 n3")
}

// refusedFounders starts n2 and n3 as founders. They lack the join token of n1, which is in a cluster.
func refusedFounders(w *world) {
	w.found("n1", w.tokenFlag())
	w.start("n2 n3", "--expect=2", "--join-only=", seeds(three))
}
