package advice

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// verdict runs `muster check` at a host. It returns the exit code, and the codes of the problems.
func (w *world) verdict(at, args string) (exit cmdline.ExitCode, codes []string) {
	w.t.Helper()
	var out bytes.Buffer
	p := &cmdline.Process{Out: &out, Err: &out, Env: map[string]string{"MUSTER_ENDPOINT": at + ":2379"}}
	p.Network = w.net.Node(servertest.ClientHost)
	if w.clientTLS(at) != nil {
		p.Env["MUSTER_TOKEN"] = w.token(at)
	}
	cmd := clustercmd.Check(p)
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetArgs(strings.Fields("--output json " + args))
	err := cmd.ExecuteContext(w.t.Context())
	if exit = cmdline.ExitCodeOf(cmdline.PrinterOf(cmd.Flags()).Finish(err)); exit == cmdline.ExitUsage {
		return exit, nil
	}
	w.t.Logf("muster check %s at %s: %s", args, at, &out)
	var v struct {
		OK       bool
		Problems []event.Reason
	}
	if w.check(json.Unmarshal(out.Bytes(), &v)); v.OK != (exit == cmdline.ExitOK) {
		w.t.Fatalf("ok is %v, and the exit code is %d", v.OK, exit)
	}
	for _, r := range v.Problems {
		codes = append(codes, r.Code)
	}
	return exit, codes
}

func (w *world) saysYes(at, args string) {
	w.t.Helper()
	if exit, codes := w.verdict(at, args); exit != cmdline.ExitOK {
		w.t.Fatalf("muster check %s at %s: exit code %d, problems %v", args, at, exit, codes)
	}
}

// saysNo checks the verdict, and that the problems include the given codes.
func (w *world) saysNo(at, args string, want ...string) {
	w.t.Helper()
	exit, codes := w.verdict(at, args)
	if exit != cmdline.ExitNo || slices.ContainsFunc(want, func(code string) bool { return !slices.Contains(codes, code) }) {
		w.t.Fatalf("muster check %s at %s: exit code %d, problems %v, want %v", args, at, exit, codes, want)
	}
}

const (
	canStop = "--can-stop"
	settles = "--wait 1m"
)

var checkCases = map[string]func(w *world){
	"a voter has just crashed": func(w *world) {
		w.found(three)
		w.stop("n3")
		w.saysNo("n1", "")
		w.saysNo("n2", canStop, "member_needed")
		w.saysNo("n3", canStop, "not_checked")
		w.saysYes("n2", canStop+" --member n3")
		time.Sleep(10 * time.Second)
		if _, codes := w.verdict("n2", ""); len(codes) != 1 {
			w.t.Fatalf("one member is down, and the problems are %v", codes)
		}
		w.start("n3")
		w.saysYes("n3", settles)
		w.saysYes("n2", canStop)
	},
	"the leader has just crashed": func(w *world) {
		w.found(three)
		w.stop("n1")
		w.saysNo("n2", canStop)
		w.saysYes("n2", canStop+" --member n1 "+settles)
	},
	"a rolling restart loses no quorum": func(w *world) {
		withToken(three)(w)
		w.run("n1", "pause")
		for name := range strings.FieldsSeq("n1 n2 n3 n1") {
			w.saysYes(name, canStop)
			w.stop(name)
			other := w.running()[0]
			w.until("a write succeeds", func() bool { return w.put(other, name, 100_000) == nil })
			w.start(name)
			w.saysYes(name, settles)
		}
	},
	"the wait outlasts refused connections": func(w *world) {
		w.found(three)
		w.stop("n2")
		started := make(chan struct{})
		time.AfterFunc(20*time.Second, func() { defer close(started); w.start("n2") })
		began := time.Now()
		if w.saysNo("n2", "--wait 10s", "not_checked"); time.Since(began) != 10*time.Second {
			w.t.Errorf("the check has waited for %v", time.Since(began))
		}
		w.saysYes("n2", settles)
		<-started
	},
	"a standby is no problem, and no substitute": func(w *world) {
		w.found(three)
		w.join("n4")
		if exit, codes := w.verdict("n4", settles); exit != cmdline.ExitOK || len(codes) > 0 {
			w.t.Fatalf("exit code %d, problems %v", exit, codes)
		}
		w.stop("n3")
		w.saysNo("n2", canStop, "member_needed")
		w.saysYes("n4", canStop)
		w.saysYes("n2", canStop+" --wait 2m") // n4 has replaced n3
		w.saysNo("n2", "")
		w.run("n1", "remove n3")
		w.saysYes("n2", settles)
	},
	"a machine can be replaced as soon as the cluster is whole": func(w *world) {
		w.found(three)
		time.Sleep(time.Minute)
		for i, old := range []string{"n2", "n1"} { // a follower, and the leader
			next := []string{"n4", "n5"}[i]
			w.start(next)
			w.saysYes(next, settles)
			w.run(next, "remove "+old)
			w.stop(old)
			w.saysYes(next, settles)
			time.Sleep(time.Minute)
		}
	},
	"five voters can spare two": func(w *world) {
		w.found("n1 n2 n3 n4 n5")
		w.stop("n5")
		w.saysYes("n1", canStop)
		w.stop("n4")
		w.saysNo("n1", canStop, "member_needed")
	},
	"a sole voter is needed until there are three": func(w *world) {
		w.found("n1")
		w.saysYes("n1", "")
		w.saysNo("n1", canStop, "member_needed")
		w.join("n4")
		w.saysYes("n4", canStop)
		w.saysNo("n1", canStop, "member_needed")
		w.start("n5")
		w.ready("n5")
		w.saysYes("n1", settles)
		w.saysYes("n1", canStop)
	},
	"a witness votes, but holds no copy": func(w *world) {
		withWitness(w)
		w.check(w.put("n1", "new", 1))
		for name := range strings.FieldsSeq(three) {
			w.saysYes(name, "")
			w.saysYes(name, canStop)
		}
		w.run("n1", "policy set min-copies=2")
		w.saysNo("n1", canStop, "member_needed")
		w.saysYes("n3", canStop)
		w.run("n1", "policy set min-copies=1")
		w.stop("n2")
		w.saysNo("n1", canStop, "member_needed")
		w.saysNo("n3", canStop, "member_needed")
		w.start("n2")
		w.saysYes("n1", canStop+" "+settles)
		w.raise(pb.AlarmType_NOSPACE, w.status("n1").Self.ID)
		w.saysNo("n3", "", "alarm_nospace")
	},
	"a witness token needs no connection from the witness": func(w *world) {
		withWitnessToken(w)
		w.saysYes("n1", settles)
		w.saysYes("n1", canStop)
	},
	"the others can't reach each other": func(w *world) {
		w.found(three)
		w.cut("n2", "n3")
		time.Sleep(time.Second)
		w.saysNo("n1", canStop, "member_needed")
		time.Sleep(10 * time.Second)
		w.saysNo("n1", "")
		w.saysYes("n1", canStop+" --member n2")
		w.saysYes("n1", canStop+" --member n3")
		w.repairNetwork()
		w.saysYes("n1", settles)
	},
	"a full store doesn't prevent a restart": func(w *world) {
		overQuota(w)
		w.saysNo("n2", "", "alarm_nospace")
		w.saysYes("n2", canStop)
		if out := w.run("n2", "status"); !strings.Contains(out, "\ncritical no member takes puts") {
			w.t.Fatalf("the status lacks the alarm:\n%s", out)
		}
	},
	"only the member with wrong data may be stopped": func(w *world) {
		corruptIn(three, "n2")(w)
		w.saysNo("n1", "", "alarm_corrupt")
		w.saysNo("n1", canStop, "member_needed")
		w.saysYes("n2", canStop+" "+settles)
	},
	"an expected member is missing": func(w *world) {
		w.found(three)
		w.run("n1", "approve n4:2380")
		w.saysNo("n2", "--wait 3s", "announced")
		w.saysYes("n2", canStop)
		w.start("n4")
		w.saysYes("n2", settles)
	},
	"a wiped voter has to be replaced first": func(w *world) {
		w.found(three)
		w.rejoin("n3")
		w.saysNo("n2", canStop)
		w.saysYes("n3", settles)
		w.stop("n1")
		w.until("a write succeeds", func() bool { return w.put("n2", "new", 1) == nil })
	},
	"there is no cluster yet": func(w *world) {
		w.start("n1")
		w.saysNo("n1", "", "not_checked")
		w.saysNo("n1", canStop, "not_checked")
	},
	"it is unclear which member is meant": func(w *world) {
		w.found(three)
		w.saysNo("n1", canStop+" --member n9", "not_checked")
		for _, args := range []string{"--member n2", "--can-stop --member=", "--can-stop --endpoint n1:2379,n2:2379"} {
			if exit, _ := w.verdict("n1", args); exit != cmdline.ExitUsage {
				w.t.Errorf("%s: exit code %d", args, exit)
			}
		}
	},
}

// `muster check` must say yes only while that is safe, and say yes again once the problem is fixed.
func TestCheck(t *testing.T) {
	for name, test := range checkCases {
		t.Run(name, func(t *testing.T) { inWorld(t, test) })
	}
}
