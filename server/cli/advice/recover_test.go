package advice

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/depth"
)

const recoverQuorum = "muster recover quorum"

// lastKey is the last write before a failure. Only some members have it.
const lastKey = "last"

// recoveryAdvice is the advice that gives up writes, in clusters where the member that shows it doesn't have the most data.
var recoveryAdvice = []adviceCase{
	{"WitnessAhead", "n2", func(w *world) { onlyReplicaIsCurrent(w); w.start("n2") }, steps{recoverQuorum: recoversFrom("n5")}},
	{"WitnessAhead", "n2", damagedIsCurrent, steps{recoverQuorum: recoversFrom("n1")}},
	{"DamageNeedsQuorum", "n1", damagedIsCurrent, steps{recoverQuorum: recoversFrom("n1")}},
	{"NoQuorumReachable", "n1", func(w *world) { onlyLearnerIsCurrent(w); w.start("n1") }, steps{recoverQuorum: recoversFrom("n5")}},
	{"NoQuorumReachableStandby", "n4", func(w *world) { eastAndWest(w); w.stop(eastHosts) }, steps{recoverQuorum: recovers}},
	{"OldGeneration RefusedOldGeneration", "n2", reformedAt("n1"), steps{"muster recover rejoin": func(w *world) {
		w.follow("n2", "muster recover rejoin")
		w.start("n2")
	}}},
	{"ConflictSnapshotsDifferInAge", "n1", restoreUnevenly, steps{
		"keep the data of n3, which is the newest: stop n1 and n2": func(w *world) {
			w.stop("n1 n2")
			w.move("n1", "n1.restored")
			w.move("n2", "n2.restored")
			w.start("n1 n2", seeds(three))
		},
	}},
	{"RestoreWaitsForListedSeed", "n1", func(w *world) { restoreListing(w, "n1 n2", three) }, steps{
		"with an empty data directory": starts("n3"),
		"restore each again": func(w *world) {
			w.stop("n1 n2")
			restoreListing(w, "n1 n2", "n1 n2")
		},
	}},
}

// restoreListing restores the hosts from a snapshot as a script for etcdutl does, with a list of members, and starts them.
func restoreListing(w *world, hosts, listed string) {
	file := w.path("saved.db")
	if !w.hasData {
		w.found(three)
		w.run("n1", "snapshot save "+file)
		w.stop(three)
		w.move("n3", "n3.old")
	}
	var members []string
	for name := range strings.FieldsSeq(listed) {
		members = append(members, fmt.Sprintf("%s=http://%[1]s:2380", name))
	}
	for name := range strings.FieldsSeq(hosts) {
		w.move(name, name+".old")
		w.run(name, fmt.Sprintf("snapshot restore %s --name %s --data-dir %s --initial-cluster %s",
			file, name, w.path(name), strings.Join(members, ",")))
	}
	w.start(hosts, seeds(listed))
}

// restoreUnevenly restores n1 and n2 from a snapshot without lastKey, and n3 from one with it.
func restoreUnevenly(w *world) {
	w.found(three)
	w.run("n1", "snapshot save "+w.path("early.db"))
	w.until("a write succeeds", func() bool { return w.put("n1", lastKey, 1) == nil })
	w.run("n1", "snapshot save "+w.path("late.db"))
	w.stop(three)
	for name, file := range map[string]string{"n1": "early.db", "n2": "early.db", "n3": "late.db"} {
		w.move(name, name+".old")
		w.run(name, fmt.Sprintf("restore %s --name %s --data-dir %s", w.path(file), name, w.path(name)))
	}
	w.start(three, seeds(three))
}

// writeWithout stops a member, and writes lastKey.
func writeWithout(w *world, name string) {
	w.stop(name)
	w.until("a write succeeds", func() bool { return w.put("n1", lastKey, 1) == nil })
	time.Sleep(time.Second)
}

// onlyReplicaIsCurrent leaves the witness n3 and the read replica n5 running. n1 is lost, and n2 is stopped and behind.
func onlyReplicaIsCurrent(w *world) {
	withWitness(w)
	w.join("n5", "--role=replica")
	writeWithout(w, "n2")
	w.stop("n1")
}

// onlyLearnerIsCurrent leaves the learner n5 running. n2 and n3 are lost, and n1 is stopped and behind.
func onlyLearnerIsCurrent(w *world) {
	w.found(three)
	w.run("n1", "pause")
	w.join("n5")
	w.stop("n1")
	w.until("a write succeeds", func() bool { return w.put("n2", lastKey, 1) == nil })
	time.Sleep(time.Second)
	w.stop("n2 n3")
}

// damagedIsCurrent leaves all members running. Only n1 has lastKey, and its file "state" is damaged.
func damagedIsCurrent(w *world) {
	withWitness(w)
	writeWithout(w, "n2")
	w.stop("n1")
	b, err := os.ReadFile(w.path("n1/state"))
	w.check(err)
	b[len(b)/2] ^= 1
	w.check(os.WriteFile(w.path("n1/state"), b, 0o600))
	w.start("n1 n2")
}

// recovers runs the command that the advice names, and replaces the nodes that then stop, as its output says.
func recovers(w *world) { w.followRecovery(w.follow(w.at, recoverQuorum)) }

// recoversFrom is like recovers. The command must choose best, and keep lastKey.
func recoversFrom(best string) func(*world) {
	return func(w *world) {
		out := w.follow(w.at, recoverQuorum)
		if !strings.Contains(out, "is re-formed from "+best) {
			w.t.Fatalf("%s has the most data, but the command says:\n%s", best, out)
		}
		w.followRecovery(out)
		w.checkHas(best, lastKey)
	}
}

// followRecovery takes the next steps in the output of `muster recover quorum`, but leaves lost machines down.
func (w *world) followRecovery(out string) {
	w.t.Log(out)
	for line := range strings.Lines(out) {
		verb, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if names, _, ok := strings.Cut(rest, " with the same flags"); ok && verb == "Start" {
			w.start(strings.ReplaceAll(names, ",", ""))
		} else if names, _, ok := strings.Cut(rest, ", and keep"); ok && verb == "Replace" {
			for name := range strings.SplitSeq(names, ", ") {
				if w.host(name).server != nil {
					w.rejoin(name)
				}
			}
		}
	}
}

func (w *world) checkHas(at, key string) {
	w.t.Helper()
	w.until(at+" has "+key, func() bool {
		out, err := w.try(at, "get "+key)
		return err == nil && strings.Contains(out, key)
	})
}

// checkRefused checks that a command fails with the given words, and that no running member has a new generation.
func (w *world) checkRefused(at, args, words string) {
	w.t.Helper()
	generations := map[string]uint64{}
	for _, name := range w.running() {
		generations[name] = w.status(name).Generation
	}
	if _, err := w.try(at, args); err == nil || !strings.Contains(err.Error(), words) {
		w.t.Fatalf("muster %s: got the error %v, want %q", args, err, words)
	}
	time.Sleep(3 * time.Second)
	for name, want := range generations {
		if got := w.status(name).Generation; got != want {
			w.t.Fatalf("%s is in generation %d after a refusal", name, got)
		}
	}
}

// watchFrom returns the first response to a watch of all keys that has events or ends the watch.
func (w *world) watchFrom(at string, revision int64) (r *pb.WatchResponse) {
	w.t.Helper()
	w.check(w.call(at, func(ctx context.Context, conn *grpc.ClientConn) error {
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			return err
		}
		create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: revision}
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		for err == nil && len(r.GetEvents()) == 0 && !r.GetCanceled() {
			r, err = stream.Recv()
		}
		return err
	}))
	return r
}

// A client that has seen lost writes resumes its watch at a revision that the survivor has not reached.
func TestWatchNoticesLostWrites(t *testing.T) {
	depth.Slow(t)
	for name, recovery := range map[string]func(*world){
		"running": func(w *world) { w.start("n1"); w.retry("n1", "recover quorum --yes") },
		"stopped": func(w *world) { w.followRecovery(w.run("n1", "recover quorum --yes --data-dir "+w.path("n1"))) },
		"force-new": func(w *world) {
			force := "recover force-new --yes --data-dir " + w.path("n1")
			w.run("n1", force)
			w.checkSays(w.run("n1", force), "nothing was changed")
			w.start("n1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, func(w *world) {
				w.found(three)
				w.stop("n1")
				for i := range 5 {
					w.until("a write succeeds", func() bool { return w.put("n2", fmt.Sprint("lost", i), 1) == nil })
				}
				w.stop("n2 n3")
				recovery(w)
				w.rejoin("n2")
				w.checkServing()
				for _, at := range w.running() {
					if r := w.watchFrom(at, 8); r.GetCompactRevision() < 2+kv.MinJump {
						w.t.Errorf("the watch at %s got %v", at, r)
					}
				}
			})
		})
	}
}

// The output says that the revision is raised by the number of the latest call.
func TestForceNewWithAnotherBump(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found(three)
		w.stop(three)
		for _, bump := range []string{"5", "1000"} {
			w.run("n1", "recover force-new --yes --data-dir "+w.path("n1")+" --bump-revision "+bump)
		}
		w.start("n1")
		w.ready("n1")
		if r := w.watchFrom("n1", 1); r.GetCompactRevision() < 1000 {
			w.t.Errorf("the watch got %v", r)
		}
	})
}

// The revision that the command names is a lower bound: a recovery also commits the rest of the survivor's log.
func TestRecoverySaysThatItKeepsUncommittedWrites(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found("n1 n2")
		w.retry("n1", "transfer n1")
		w.stop("n2")
		if w.put("n1", lastKey, 1) == nil {
			w.t.Fatal("a write has succeeded without a quorum")
		}
		out := w.run("n1", "recover quorum --yes")
		w.checkHas("n1", lastKey)
		w.checkSays(out, "revision 2", "writes that it has not applied yet")
	})
}

// All voters are compared, so clients keep their history.
func TestRecoveryWithoutLossKeepsTheRevision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found("n1 n2")
		w.stop("n1 n2")
		w.check(os.Remove(w.path("n2/state")))
		w.start("n1 n2")
		w.retry("n1", "recover quorum --yes")
		if r := w.watchFrom("n1", 1); len(r.GetEvents()) != 1 {
			w.t.Errorf("the watch got %v", r)
		}
	})
}

// The only member has all writes, so clients keep their history.
func TestForceNewOfTheOnlyMemberKeepsTheRevision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found("n1")
		w.stop("n1")
		w.run("n1", "recover force-new --yes --data-dir "+w.path("n1"))
		w.start("n1")
		w.ready("n1")
		if r := w.watchFrom("n1", 1); len(r.GetEvents()) != 1 {
			w.t.Errorf("the watch got %v", r)
		}
	})
}

// Each write of two voters is on both, but the disk of the survivor was put back. Only the lost voter could tell.
func TestRecoveryFromAnOldCopyRaisesTheRevision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found("n1 n2")
		w.stop("n1")
		w.copy("n1", "n1.old")
		w.start("n1")
		w.until("a write succeeds", func() bool { return w.put("n1", lastKey, 1) == nil })
		w.stop("n1 n2")
		w.startOld("n1")
		w.retry("n1", "recover quorum --yes")
		if r := w.watchFrom("n1", 4); r.GetCompactRevision() < 2+kv.MinJump {
			w.t.Errorf("the watch got %v", r)
		}
	})
}

func TestRecoveryIsRefused(t *testing.T) {
	depth.NoRace(t)
	inWorld(t, func(w *world) {
		const yes = "recover quorum --yes"
		w.found(three)
		w.checkRefused("n1", yes, "has a leader")
		w.cut("n3", "n1 n2")
		time.Sleep(10 * time.Second)
		w.checkRefused("n3", yes, "has a leader")
		w.stop("n3")
		w.checkRefused("n3", yes+" --data-dir "+w.path("n3"), "has a leader")
		w.checkRefused("n3", yes, "found no member")
		w.stop("n1 n2")
		w.checkRefused("n3", yes+" --data-dir "+w.path("n1")+" --data-dir "+w.path("n2"), "start them")
		w.checkRefused("n3", yes+" --data-dir "+w.path("n1")+" --data-dir "+w.path("typo"), "typo")
		w.start("n4", "--single", "--seeds=", "--join-only=")
		w.ready("n4")
		w.checkRefused("n4", yes+" --data-dir "+w.path("n1"), "name the members of only one")
		w.start("n1")
		w.checkRefused("n1", "recover quorum", "not confirmed")
		w.checkRefused("n1", "recover quorum --cluster other", `not "other"`)
		w.checkRefused("n1", yes+" --bump-revision -1", "--bump-revision")
		w.run("n1", yes)
		w.checkRefused("n1", yes, "has a leader")
	})
}

func TestRecoveryNeedsRoot(t *testing.T) {
	depth.NoRace(t)
	for name, lose := range map[string]func(*world){
		"intact":  func(w *world) { w.stop("n2 n3"); w.start("n1") },
		"damaged": func(w *world) { w.stop(three); w.check(os.Remove(w.path("n1/state"))); w.start("n1") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, func(w *world) {
				w.found(three, "--bcrypt-cost=4")
				for _, args := range []string{"user add root:pw", "user add bob:pw", "user grant-role root root", "auth enable"} {
					w.run("n1", args)
				}
				time.Sleep(time.Second)
				lose(w)
				w.checkRefused("n1", "recover quorum --yes", "authentication is enabled")
				w.checkRefused("n1", "recover quorum --yes --user bob:pw", "only root")
				w.run("n1", "recover quorum --yes --user root:pw")
			})
		})
	}
}

// A member that can't say where its log ends may have the most data, so the operator must decide to go on without it.
func TestRecoveryBesideMemberWithoutLog(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found(three)
		w.copy("n2", "n2.old") // as after a crash, without a record of the last index
		w.stop("n2 n3")
		w.check(os.RemoveAll(w.path("n2.old/log")))
		w.startOld("n2")
		time.Sleep(10 * time.Second)
		w.checkRefused("n1", "recover quorum --yes", "could not be asked")
		w.stop("n2")
		if out := w.run("n1", "recover quorum --yes"); !strings.Contains(out, "The revision is raised") {
			w.t.Errorf("the output doesn't say that the revision is raised:\n%s", out)
		}
	})
}

// A damaged member whose store is empty knows no users. That must not let anybody re-form the cluster.
func TestMemberWithoutItsUsersMustStop(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found(three)
		w.stop(three)
		w.check(os.Remove(w.path("n1/state")))
		w.check(os.RemoveAll(w.path("n1/machine")))
		w.start("n1")
		w.checkRefused("n1", "recover quorum --yes", "can't check permissions")
		w.stop("n1")
		w.followRecovery(w.run("n1", "recover quorum --yes --data-dir "+w.path("n1")))
		w.checkServing()
	})
}

// A member that returns with more than was kept may have the last copy of those writes, even if it is damaged.
func TestOnlyCoveredMembersRejoin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found("n1 n2 n3 n4 n5")
		w.stop("n5")
		writeWithout(w, "n4")
		w.stop(three)
		w.start("n4")
		w.retry("n4", "recover quorum --yes")
		w.check(os.Remove(w.path("n2/state")))
		w.start("n1 n2 n5")
		w.ready("n5")
		for _, name := range []string{"n1", "n2"} {
			w.until(name+" has stopped", func() bool { return errors.Is(w.host(name).server.Err(), muster.ErrOldGeneration) })
			if out := w.run(name, "recover inspect --data-dir "+w.path(name)); !strings.Contains(out, "generation 0") {
				w.t.Errorf("%s has lost its log:\n%s", name, out)
			}
		}
		time.Sleep(10 * time.Second)
		for _, r := range w.why("n5") {
			if strings.Contains(r.Code, "damage") {
				w.t.Errorf("n5 was not damaged, but reports %v", r)
			}
		}
	})
}

// An entry that a member doesn't know to be committed may have been acknowledged by a leader that is lost.
func TestMemberWithUncommittedEntriesDoesNotRejoin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found(three)
		w.stop("n2 n3")
		if w.put("n1", lastKey, 1) == nil {
			w.t.Fatal("a write has succeeded without a quorum")
		}
		w.stop("n1")
		w.start("n2")
		w.retry("n2", "recover quorum --yes")
		w.start("n1")
		w.until("n1 has stopped", func() bool { return errors.Is(w.host("n1").server.Err(), muster.ErrOldGeneration) })
	})
}

// n2 is put back, and elects a leader with n3. Their log then has the higher term, but only n1 has lastKey.
func TestMemberWithOtherCommittedEntriesDoesNotRejoin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found(three)
		w.stop("n3")
		w.copy("n2", "n2.old")
		w.check(w.put("n1", lastKey, 1))
		time.Sleep(time.Second)
		w.stop("n1 n2")
		w.startOld("n2")
		w.start("n3")
		w.until("a write succeeds", func() bool { return w.put("n3", "other", 1) == nil })
		w.stop("n2")
		w.retry("n3", "recover quorum --yes")
		w.start("n1")
		w.until("n1 has stopped", func() bool { return errors.Is(w.host("n1").server.Err(), muster.ErrOldGeneration) })
		w.stop("n1 n3")
		w.run("n1", "recover force-new --outdated --yes --data-dir "+w.path("n1"))
		w.start("n1")
		w.checkHas("n1", lastKey)
	})
}

// The survivors were members a moment ago, so they need no approval. Their own removal ends that.
func TestSurvivorsNeedNoApproval(t *testing.T) {
	inWorld(t, func(w *world) {
		withWitness(w)
		w.join("n5", "--role=replica")
		w.run("n1", "policy set join=approved")
		writeWithout(w, "n2")
		w.stop("n1")
		w.start("n2")
		w.retry("n2", "recover quorum --yes")
		w.until("all survivors vote", func() bool {
			voters := 0
			for _, m := range w.status("n5").Members {
				if m.Role == cluster.Voter {
					voters++
				}
			}
			return voters == 3
		})
		w.start("n5") // with the flags of a read replica
		w.checkServing()
		w.retry("n5", "remove n2 --below-floor")
		w.startEmpty("n2", "--join-only", seeds("n5"))
		w.at = "n5"
		w.awaitAdvice("NotApproved")
	})
}

// The survivor alone can't keep the copies that the policy wants. It must still lead, and add the others.
func TestRecoveryWithMinCopies(t *testing.T) {
	inWorld(t, func(w *world) {
		w.found(three)
		w.run("n1", "policy set min-copies=2")
		w.stop("n2 n3")
		w.retry("n1", "recover quorum --yes")
		w.rejoin("n2 n3")
		w.checkServing()
	})
}
