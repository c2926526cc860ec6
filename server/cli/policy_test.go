package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestPolicyShow(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/policy": `{"settings":{"target-voters":"3","paused":""},"index":7}`})
	code, out, stderr := runMuster(nil, "policy", "--endpoint", e)
	for _, part := range []string{"target-voters  3\n", "floor          default: target-voters, or the number of founders, but at least 3\n", "paused         default: not paused\n"} {
		if code != cmdline.ExitOK || !strings.Contains(out, part) {
			t.Errorf("exit %d, no %q in\n%s%s", code, part, out, stderr)
		}
	}
}

func TestPolicySet(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/status": "{}", "POST /v1/policy": `{"done":"the policy was changed: target-voters to \"3\""}`})
	code, out, stderr := runMuster(nil, "policy", "set", "target-voters=3", "floor=", "--endpoint", e)
	if code != cmdline.ExitOK || out != "the policy was changed: target-voters to \"3\"\n" {
		t.Errorf("exit %d: %s%s", code, out, stderr)
	}
	for _, c := range []struct {
		args, says string
	}{
		{"policy set", "no setting is given"},
		{"policy set target-voters", "want each setting once, as KEY=VALUE"},
		{"policy set floor=1 floor=2", "want each setting once"},
		{"pause --because=", "give a reason"},
	} {
		code, _, stderr := runMuster(nil, append(strings.Fields(c.args), "--endpoint", e)...)
		if code != cmdline.ExitUsage || !strings.Contains(stderr, c.says) {
			t.Errorf("%s: exit %d: %s", c.args, code, stderr)
		}
	}
}

const planJSON = `{"if":"fail b","changes":[{"text":"swap d for b","why":[{"code":"dead","text":"b has been silent for 30s"}],"promote":["0000000000000004"],"demote":["0000000000000002"]}],
"waiting":[{"code":"voter_silent","text":"b doesn't answer","way_out":"start it"}],
"before":{"voters":3,"quorum":2,"active":2,"survives":0,"learners":1},"after":{"voters":3,"quorum":2,"active":3,"survives":1,"learners":1}}`

func TestPlan(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/plan?if=fail+b": planJSON,
		"GET /v1/plan":                 `{"changes":[],"waiting":[],"before":{"voters":1,"quorum":1,"active":1,"survives":0,"learners":0},"after":{}}`,
		"GET /v1/plan?if=remove+a":     `{"if":"remove a","refused":{"code":"below_floor","text":"too few would be left","way_out":"add a member first"},"before":{"voters":3,"quorum":2,"active":1,"survives":-1},"after":{}}`,
		"GET /v1/plan?if=explode+them": `400|{"code":"invalid","error":"explode is not understood","outcome":"did_not_happen"}`,
	})
	code, out, stderr := runMuster(nil, "plan", "--if", "fail b", "--endpoint", e)
	want := `If:    fail b
Now:   3 voters (2 up, quorum 2), 1 learner: no voter may fail

1. swap d for b
     b has been silent for 30s

Then:  3 voters (3 up, quorum 2), 1 learner: 1 more voter may fail

The cluster would wait for:

  - b doesn't answer [critical]
      way out: start it
`
	if code != cmdline.ExitOK || out != want {
		t.Errorf("exit %d\n%s%s\nwant\n%s", code, out, stderr, want)
	}
	_, out, _ = runMuster(nil, "plan", "--endpoint", e)
	if want := "Now:   1 voter (1 up, quorum 1), 0 learners: no voter may fail\n\nNothing would change.\n"; out != want {
		t.Errorf("%s\nwant\n%s", out, want)
	}
	_, out, _ = runMuster(nil, "plan", "--if", "remove a", "--endpoint", e)
	if want := "If:    remove a\nNow:   3 voters (1 up, quorum 2), 0 learners: too few voters are up\n\nThis would be refused:\n\n  - too few would be left [info]\n      way out: add a member first\n"; out != want {
		t.Errorf("%s\nwant\n%s", out, want)
	}
	if _, out, _ = runMuster(nil, "plan", "--if", "fail b", "--output", "json", "--endpoint", e); !strings.Contains(out, `"survives": 1`) {
		t.Errorf("as JSON:\n%s", out)
	}
	if code, _, stderr := runMuster(nil, "plan", "--if", "explode them", "--endpoint", e); code != cmdline.ExitUsage || !strings.Contains(stderr, "explode is not understood") {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

// A set-up script sets min-copies before the other members have joined.
func TestMinCopiesMayExceedTheMembers(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, dir, seed := backupUser{TB: t}, t.TempDir(), bubble.FreeAddr(t)
		first := func(c *server.Config) { c.Node.PeerListen = seed }
		var stop func()
		o.endpoint, stop = alone(t, "n1", dir, first)
		for members := 1; members <= 2; members++ {
			raise := fmt.Sprint("policy set min-copies=", members+1)
			o.try(cmdline.ExitOK, raise, "the policy was changed", fmt.Sprintf("warning: min-copies is %d, but the cluster has only %d member", members+1, members))
			o.try(cmdline.ExitFailed, "put a 1 --timeout 2s", "min-copies")
			o.try(cmdline.ExitOK, "why", fmt.Sprint("the policy wants ", members+1), "add members")
			if _, _, stderr := o.run(fmt.Sprint("policy set min-copies=", members)); stderr != "" {
				t.Errorf("lowering the setting: %s", stderr)
			}
			o.try(cmdline.ExitOK, "put a 1")
			o.try(cmdline.ExitOK, raise+" -o json", `"warning": "min-copies is`)
			if members == 1 {
				stop()
				o.endpoint, _ = alone(t, "n1", dir, first)
			}
			alone(t, fmt.Sprint("n", members+1), t.TempDir(), func(c *server.Config) {
				c.Node.Single, c.Node.JoinOnly, c.Node.Seeds = false, true, []string{seed}
			})
			time.Sleep(10 * time.Second)
			o.try(cmdline.ExitOK, "put a 2")
		}
	})
}

func TestPolicyReportsWhatIsInEffect(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		addr, stop := alone(t, "n1", t.TempDir())
		defer stop()
		o := backupUser{t, addr}
		o.try(cmdline.ExitOK, "policy set remove-after=1h", `remove-after to "1h"`)
		o.try(cmdline.ExitOK, "policy set remove-after=0 dead-after=0s leader-zones=0",
			"remove-after reset to its default", "dead-after reset to its default", `leader-zones to "0"`)
		o.try(cmdline.ExitOK, "policy", "default: 24h", "default: 3, or less while the cluster has fewer members")
	})
}
