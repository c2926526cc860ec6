package advice

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/mustertest"
)

var memberAdvice = []adviceCase{
	{"Standby", "n1", withStandby, steps{"add members": starts("n5")}},
	{"Standby", "n1", func(w *world) { w.found("n1"); w.run("n1", "policy set target-voters=1"); w.join("n2 n3") }, steps{
		"raise target-voters": runs("policy set target-voters=3"),
	}},
	{"Announced", "n1", func(w *world) { w.found("n1"); w.announce("n4") }, steps{"start it": starts("n4"), "muster remove": nil}},
	{"AnnouncedLearner", "n1", func(w *world) { w.found("n1"); w.announce("n4"); w.join("n4") }, steps{"muster promote": nil}},
	{"NeedsMember", "n1", func(w *world) { w.found("n1"); w.join("n2") }, steps{"add a third member": starts("n3")}},
	{"NeedsPair", "n1", func(w *world) { learnerDown(w); w.join("n3") }, steps{"add a member": starts("n4")}},
	{"NotActive StartAgain", "n1", learnerDown, steps{"start it again": starts("n2"), "muster remove": nil}},
	{"NotStable", "n1", func(w *world) { w.found("n1"); w.start("n2 n3") }, steps{"wait": nil}},
	{"NotStableSlow", "n1", func(w *world) {
		w.found("n1")
		w.join("n2")
		slowDisk(w, "n2")
		w.start("n3")
	}, steps{"repair": repairsDisks}},
	{"VoterStalledSlow", "n1", func(w *world) { w.found(three); slowDisk(w, "n3") }, steps{"repair": repairsDisks}},
	{"CatchingUp", "n1", func(w *world) {
		w.set(three, "--election-timeout=10s")
		learnerDown(w)
		for i := range 96 {
			w.check(w.put("n1", fmt.Sprint(i), 64<<10))
		}
		w.firewall.slow("n1", "n2", 1<<20)
		w.join("n3")
		w.start("n2")
	}, steps{"wait": nil}},
	{"WouldLoseQuorum StartVoters", "n1", func(w *world) { down("n3")(w); w.join("n4 n5") }, steps{
		"start the voters that are down": starts("n3"),
	}},
	{"WouldLoseQuorum RepairVoters", "n1", func(w *world) {
		w.found(three)
		w.run("n1", "pause")
		w.join("n4 n5")
		w.breakDisk("n3", "log", diskFault{delay: time.Hour})
		w.check(w.put("n1", "key", 1))
		w.awaitAdvice("RepairDisk")
		w.run("n1", "resume")
	}, steps{"repair the disks of n3": repairsDisks}},
	{"SpreadWouldLoseQuorum", "n1", func(w *world) { w.zones("a a b c"); down("n3")(w); w.join("n4") }, steps{
		"start the voters that are down": starts("n3"),
	}},
	{"VoterSilent RemoveAfterAdding", "n1", down("n3"), steps{"start it again": starts("n3"), "add a member": addAndRemove}},
	{"VoterSilent RemoveOrShrink", "n1", func(w *world) { w.found("n1 n2 n3 n4 n5"); w.stop("n3") }, steps{
		"add a member":      func(w *world) { w.join("n6"); w.retry("n1", "remove n3") },
		"muster policy set": nil,
	}},
	{"VoterSilent RemoveNow", "n1", func(w *world) { withStandby(w); w.stop("n3") }, steps{"muster remove": nil}},
	{"NoStandby", "n1", func(w *world) { down("n3")(w); w.run("n1", "policy set dead-after=5s") }, steps{
		"start it again": starts("n3"),
		"add a member":   addAndRemove,
	}},
	{"diskFullFirst DiskFull", "n1", func(w *world) {
		logWith(diskFault{write: syscall.ENOSPC})(w)
		w.run("n1", "policy set dead-after=5s")
	}, steps{"free some space": repairsDisks}},
	{"NameConflict", "n1", func(w *world) { w.found("n1"); w.start("n4", "--name=n1") }, steps{
		"stop the node at n4:2380":                   stops("n4"),
		"another --name and an empty data directory": startsEmpty("n4", "--name=n4"),
	}},
	{"NameConflictSilent", "n1", namesakeOfN3("dead-after=20s"), steps{"wait": nil}},
	{"NameConflictNever", "n1", namesakeOfN3("dead-after=never"), steps{"muster remove": nil}},
	{"NotActiveReplaced", "n1", namesakeOfN3("dead-after=5s"), steps{"muster remove": func(w *world) {
		if _, err := w.try("n1", "remove n3"); err == nil || !strings.Contains(err.Error(), "both named n3") {
			w.t.Fatalf("removal by an ambiguous name: %v", err)
		}
		w.follow("n1", "muster remove")
	}}},
	{"ReplacesLiving", "n1", func(w *world) { namesakeOfN3("dead-after=5s")(w); w.ready("n4"); w.start("n3") }, steps{
		"muster remove": func(w *world) { w.follow("n1", "muster remove"); w.stopRemoved() },
	}},
	{"ReplacesLivingSilent", "n1", func(w *world) {
		namesakeOfN3("dead-after=1h")(w)
		w.run("n1", "pause") // so that the new node joins, but is not promoted
		w.run("n1", "policy set dead-after=5s")
		w.ready("n4")
		w.run("n1", "policy set dead-after=1h")
		w.run("n1", "resume")
	}, steps{"muster remove": nil}},
	{"VoterWiped", "n1", func(w *world) { slowSnapshotIn(w, three, "n3"); w.startEmpty("n3") }, steps{"wait": nil}},
	{"KeptForFloor", "n1", func(w *world) {
		w.policy.Floor = 4
		w.found("n1 n2 n3 n4")
	}, steps{"muster policy set": nil}},
	{"ZoneHasHalf", "n1", func(w *world) { w.zones("a a b"); w.found(three) }, steps{
		"three zones": starts("n4", "--zone=c"),
	}},
	{"RemovalWaits", "n1", func(w *world) {
		withStandby(w)
		w.run("n1", "policy set dead-after=5s remove-after=10s")
		w.stop("n3 n4")
	}, steps{"start it again": starts("n4"), "muster remove": nil}},
	{"LeaderZoneWaits", "n1", func(w *world) {
		w.zones("a b c")
		down("n2")(w)
		w.run("n1", "policy set leader-zones=b")
	}, steps{"make sure that n2 runs": starts("n2")}},
	{"LeaderZoneEmpty", "n1", func(w *world) {
		w.zones("a b c d")
		w.found(three)
		w.run("n1", "policy set leader-zones=d")
	}, steps{
		"change leader-zones": runs("policy set leader-zones=b"),
		"add a member there":  func(w *world) { w.join("n4"); w.run("n1", "remove n3"); w.stopRemoved() },
	}},
	{"OutsideVoterZones", "n1", withStandbyRegion, steps{"change voter-zones": runs("policy set voter-zones=a,b")}},
	{"MoveWaits", "n1", withWaitingMove, steps{
		"start or add members":    starts("n6", "--zone=b"),
		"change voter-zones back": runs("policy set voter-zones=a"),
		"set target-voters":       runs("policy set target-voters=1"),
	}},
	{"ReadyForMove", "n1", withWaitingMove, steps{"start or add": starts("n6", "--zone=b")}},
	{"Paused HeldByPause", "n1", func(w *world) { w.found("n1"); w.run("n1", "pause"); w.join("n2 n3") }, steps{
		"muster resume": nil,
	}},
}

// withStandbyRegion starts three voters in zone a, and two standbys in zone b.
func withStandbyRegion(w *world) {
	w.zones("a a a b b")
	w.found(three)
	w.run("n1", "policy set voter-zones=a")
	w.join("n4 n5")
}

func withWaitingMove(w *world) {
	withStandbyRegion(w)
	w.run("n1", "policy set voter-zones=b")
	if out := w.run("n1", "status"); !strings.Contains(out, "b: standby") || !strings.Contains(out, "to b is not finished") {
		w.t.Errorf("status doesn't show that the move waits:\n%s", out)
	}
}

// refusalAdvice holds the advice in the errors of commands. After the step, the command in
// world.refused must succeed.
var refusalAdvice = []adviceCase{
	{"BelowFloor", "n1", func(w *world) { down("n3")(w); w.refused = "remove n3" }, steps{
		"add a member":      starts("n4"),
		"muster policy set": nil,
		"--below-floor":     func(w *world) { w.refused += " --below-floor" },
	}},
	{"BelowMinCopies", "n1", func(w *world) {
		w.found(three)
		w.run("n1", "policy set min-copies=3 floor=1")
		w.refused = "remove n3"
	}, steps{"add a member": starts("n4"), "muster policy set": nil}},
	{"WouldLoseQuorumRemove", "n1", func(w *world) { down("n3")(w); w.refused = "remove n2 --below-floor" }, steps{
		"start the members that are down": starts("n3"),
		"remove those first":              runs("remove n3 --below-floor"),
	}},
	{"LastVoter", "n1", func(w *world) { learnerDown(w); w.refused = "remove n1" }, steps{
		"start a learner": func(w *world) { w.join("n2"); w.at = "n2" },
	}},
	{"LastVoterSecond", "n1", func(w *world) {
		slowSnapshotIn(w, "n1 n2", "n3")
		w.start("n3")
		w.awaitAdvice("SnapshotSending")
		w.refused = "remove n2 --below-floor"
	}, steps{"wait": nil, "remove the learners first": func(w *world) { w.run("n1", "remove n3"); w.stop("n3") }}},
	{"NotThere", "n1", func(w *world) { w.found("n1"); w.refused = "promote " + w.announce("n4").String() }, steps{
		"start a node with that peer address": starts("n4"),
	}},
	{"NotLearner", "n1", func(w *world) { w.found("n1"); w.announce("n4"); w.join("n4"); w.refused = "request-promotion n1" }, steps{
		"muster members": func(w *world) {
			for line := range strings.Lines(w.follow("n1", "muster members")) {
				if strings.Contains(line, "learner") {
					w.refused = "request-promotion " + strings.Fields(line)[0]
				}
			}
		},
	}},
	{"NotLearnerWanted", "n1", func(w *world) {
		w.found("n1")
		w.run("n1", "policy set target-voters=1")
		w.announce("n4")
		w.join("n4")
		w.refused = "request-promotion n4"
		w.run("n1", "promote n4")
		if out := w.run("n1", "promote n4"); !strings.Contains(out, "nothing was changed") {
			w.t.Errorf("muster promote: %s", out)
		}
	}, steps{
		"muster why": func(w *world) {
			w.refused = ""
			w.awaitAdvice("Standby")
			w.run("n1", "policy set target-voters=3")
			w.until("n4 votes", func() bool { return w.status("n4").Self.Role == cluster.Voter })
		},
	}},
	{"NoCandidate", "n1", func(w *world) { w.found("n1"); w.refused = "transfer" }, steps{"add members": starts("n2 n3")}},
	{"NoCandidateNamed", "n1", func(w *world) { down("n3")(w); w.refused = "transfer n3" }, steps{
		"name a voter that responds": func(w *world) { w.refused = "transfer n2" },
	}},
}

func runs(args string) func(*world) { return func(w *world) { w.run("n1", args) } }

func withStandby(w *world) {
	w.found(three)
	w.join("n4")
}

func learnerDown(w *world) {
	w.found("n1")
	w.join("n2")
	w.stop("n2")
	time.Sleep(3 * time.Second)
}

// namesakeOfN3 stops n3, changes the policy, and starts a node with the same name on n4.
func namesakeOfN3(policy string) func(*world) {
	return func(w *world) { down("n3")(w); w.run("n1", "policy set "+policy); w.start("n4", "--name=n3") }
}

func addAndRemove(w *world) {
	w.join("n4")
	w.follow("n1", "muster remove")
}

// slowDisk makes each write to the log of a host take several seconds, and keeps writing until
// the disk is repaired.
func slowDisk(w *world, name string) {
	w.breakDisk(name, "log", diskFault{delay: 4 * time.Second})
	disk := w.host(name).disk
	go func() {
		for ; disk.fault.Load() != nil; time.Sleep(6 * time.Second) {
			_ = w.put("n1", "key", 1) // fails when the test ends
		}
	}()
	time.Sleep(5 * time.Second)
}

// zones sets the zones of n1, n2 and so on.
func (w *world) zones(zones string) {
	for i, zone := range strings.Fields(zones) {
		w.set(fmt.Sprint("n", i+1), "--zone="+zone)
	}
}

// announce adds a learner as `etcdctl member add --learner` does.
func (w *world) announce(name string) (id cluster.NodeID) {
	w.check(w.call("n1", func(ctx context.Context, conn *grpc.ClientConn) error {
		add := &pb.MemberAddRequest{PeerURLs: []string{"http://" + mustertest.Addr(name)}, IsLearner: true}
		r, err := pb.NewClusterClient(conn).MemberAdd(ctx, add)
		id = cluster.NodeID(r.GetMember().GetID())
		return err
	}))
	return id
}

// stopRemoved stops the hosts whose members were removed.
func (w *world) stopRemoved() {
	time.Sleep(5 * time.Second)
	for _, name := range w.running() {
		if errors.Is(w.host(name).server.Err(), muster.ErrRemoved) {
			w.stop(name)
		}
	}
}
