package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const statusJSON = `{"cluster":"c","cluster_id":"00000000000000090000000000000000","leader":"0000000000000001","leader_name":"a","term":3,"joint":true,"from":"0000000000000002","stage":"member","members":[
{"id":"0000000000000001","name":"a","role":"voter","leader":true,"peer_addr":"h1:2380","client_addr":"h1:2379","zone":"","term":3,"release":"0.7.0","match":12,"committed":12,"applied":12,"first":1,"log_bytes":10},
{"id":"0000000000000002","name":"bb","role":"voter","leader":false,"peer_addr":"h2:2380","client_addr":"h2:2379","zone":"z","term":0,"match":4,"committed":0,"applied":0,"first":0,"log_bytes":0,"err":"dial tcp: refused"},
{"id":"0000000000000003","name":"c","role":"learner","leader":false,"peer_addr":"h3:2380","client_addr":"","zone":"","term":3,"match":0,"committed":0,"applied":0,"first":0,"log_bytes":0,"snapshot_sent":2048,"snapshot_total":3145728}]}`

func TestStatusTable(t *testing.T) {
	e := answering(t, map[string]string{
		"GET /v1/status?cluster=1": statusJSON, "GET /v1/status": "{}", "GET /v1/plan": "{}",
		// The reasons have no severity, as in release 0.6.0.
		"GET /v1/why?cluster=1": `{"id":"0000000000000001","reasons":[{"code":"standby","text":"c is a standby"},
{"code":"disk_low","text":"little space"},{"code":"alarm_nospace","text":"no puts"},{"code":"later","text":"something new"}]}`,
	})
	code, out, stderr := runMuster(nil, "status", "--endpoint", "http://"+e+"/")
	want := `cluster  c  00000000000000090000000000000000
leader   a (0000000000000001)
term     3

ID                NAME  ROLE     CLIENTS  PEERS    MATCH  COMMITTED  APPLIED  RELEASE
0000000000000001  a     leader   h1:2379  h1:2380  12     12         12       0.7.0
0000000000000002  bb    voter    h2:2379  h2:2380  4      -          -        unknown  dial tcp: refused
0000000000000003  c     learner  -        h3:2380  -      -          -        unknown  receives a snapshot: 2.0 KiB of 3.0 MiB

critical no puts (reported by a)
critical something new (reported by a)
critical bb does not respond: dial tcp: refused
critical c has not caught up: it has applied the log up to index 0 of 12
warning  little space (reported by a)
info     another change of the membership is in progress
`
	if code != cmdline.ExitOK || out != want || stderr != "" {
		t.Errorf("exit %d\n%s%s\nwant\n%s", code, out, stderr, want)
	}
}

// TestStatusOfAWipedMember: of two with one name it says which is which, whatever
// their IDs; and that nothing is changed automatically.
func TestStatusOfAWipedMember(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/status?cluster=1": `{"cluster":"c","cluster_id":"00000000000000090000000000000000","leader":"0000000000000009","leader_name":"a","term":3,"oldest_release":"0.3.0","paused":"ask Ann","stage":"member","members":[
{"id":"0000000000000001","name":"b","role":"learner","peer_addr":"h2:2380","replaces":"0000000000000002"},
{"id":"0000000000000002","name":"b","role":"voter","peer_addr":"h2:2380","err":"no answer"},
{"id":"0000000000000009","name":"a","role":"voter","leader":true,"peer_addr":"h1:2380"}]}`})
	code, out, stderr := runMuster(nil, "status", "--endpoint", e)
	want := `cluster  c  00000000000000090000000000000000
leader   a (0000000000000009)
term     3
rollback to release 0.3.0 or later
automatic changes of the members are paused: ask Ann

ID                NAME  ROLE     CLIENTS  PEERS    MATCH  COMMITTED  APPLIED  RELEASE
0000000000000009  a     leader   -        h1:2380  -      -          -        unknown
0000000000000002  b     voter    -        h2:2380  -      -          -        unknown  lost its disk; 0000000000000001 replaces it; no answer
0000000000000001  b     learner  -        h2:2380  -      -          -        unknown  new disk; replaces 0000000000000002

critical b does not respond: no answer
critical no leader responds
`
	if code != cmdline.ExitOK || out != want || stderr != "" {
		t.Errorf("exit %d\n%s%s\nwant\n%s", code, out, stderr, want)
	}
}

func TestStatusJSON(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/status?cluster=1": statusJSON})
	code, out, _ := runMuster(nil, "status", "--output", "json", "--endpoint", e)
	for _, part := range []string{
		`"cluster_id": "00000000000000090000000000000000"`, `"leader": "0000000000000001"`, `"term": 3`, `"id": "0000000000000002"`,
		`"name": "bb"`, `"role": "learner"`, `"peer_addr": "h2:2380"`, `"client_addr": "h2:2379"`, `"match": 4`, `"applied": 12`,
	} {
		if !strings.Contains(out, part) {
			t.Errorf("exit %d, no %s in\n%s", code, part, out)
		}
	}
}

func TestMembers(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/status": `{"cluster_id":"00000000000000090000000000000000","leader":"0000000000000001","self":{"role":""},"members":[
{"id":"0000000000000001","name":"a","role":"voter","peer_addr":"h1:2380","client_addr":"h1:2379","zone":"z1"},
{"id":"0000000000000002","name":"b","role":"learner","peer_addr":"h2:2380"}]}`})
	_, out, stderr := runMuster(nil, "members", "--endpoint", e)
	want := `ID                NAME  ROLE     CLIENTS  PEERS    ZONE
0000000000000001  a     leader   h1:2379  h1:2380  z1
0000000000000002  b     learner  -        h2:2380  -
`
	if out != want {
		t.Errorf("%s%s\nwant\n%s", out, stderr, want)
	}
	if _, out, _ := runMuster(nil, "members", "--output", "json", "--endpoint", e); !strings.Contains(out, `"leader": true`) || !strings.Contains(out, `"role": "learner"`) {
		t.Errorf("as JSON:\n%s", out)
	}
}

func TestWhyOnANodeThatWaits(t *testing.T) {
	e := answering(t, map[string]string{
		"GET /v1/why?cluster=1": `{"node":"a","id":"0000000000000001","cluster":"c","cluster_id":"","stage":"blank","state":"forming","reasons":[
{"code":"seed_unreachable","text":"waiting for seed c: no answer","way_out":"start c"},{"code":"x","text":"b can't reach a"}]}`,
		"GET /v1/status?cluster=1": `{"cluster":"c","cluster_id":"","stage":"blank","members":[]}`,
		"GET /v1/status":           `{"cluster":"c","cluster_id":"","stage":"blank","self":{"role":""},"members":null}`,
	})
	want := "a at " + e + ` is in no cluster yet (its cluster name is "c").

  - waiting for seed c: no answer [critical]
      way out: start c
  - b can't reach a [critical]
`
	for _, command := range []string{"why", "status", "members"} {
		if code, out, stderr := runMuster(nil, command, "--endpoint", e); code != cmdline.ExitOK || out != want {
			t.Errorf("muster %s: exit %d\n%s%s\nwant\n%s", command, code, out, stderr, want)
		}
	}
	if _, out, _ := runMuster(nil, "why", "--output", "json", "--endpoint", e); !strings.Contains(out, `"code": "seed_unreachable"`) {
		t.Errorf("as JSON:\n%s", out)
	}
}

func TestWhyOnAMemberThatWaitsForNothing(t *testing.T) {
	e := answering(t, map[string]string{"GET /v1/why?cluster=1": `{"node":"a","cluster":"c","cluster_id":"00000000000000090000000000000000","stage":"member","state":"follower","reasons":[],
"leader":"b","leader_reasons":[{"code":"standby","text":"d is on standby"}]}`})
	want := "a at " + e + ` is a member of "c" (00000000000000090000000000000000), now follower.
It waits for nothing.

The leader, b, says:

  - d is on standby [info]
`
	if _, out, stderr := runMuster(nil, "why", "--endpoint", e); out != want {
		t.Errorf("%s%s\nwant\n%s", out, stderr, want)
	}
}

func TestVersion(t *testing.T) {
	if code, out, _ := runMuster(nil, "version"); code != cmdline.ExitOK || !strings.HasPrefix(out, "muster 0.") || !strings.Contains(out, "etcd API 3.7.") {
		t.Errorf("exit %d, %q", code, out)
	}
	e := answering(t, map[string]string{"GET /version": `{"etcdserver":"3.7.9-x","etcdcluster":"3.7.0","muster":"9.9"}`})
	if _, out, _ := runMuster(nil, "version", "--endpoint", e); out != "muster 9.9\netcd API 3.7.9-x\n" {
		t.Errorf("of a member: %q", out)
	}
}

func TestTextOfOtherUsersIsEscaped(t *testing.T) {
	fill := strings.NewReplacer("TEXT", `x\u001b[2J\r\nforged`, "CLUSTER", "00000000000000090000000000000000", "ONE", "0000000000000001").Replace
	const member = `{"id":"ONE","name":"TEXT","role":"voter","peer_addr":"TEXT","client_addr":"TEXT","zone":"TEXT","err":"TEXT"}`
	const reasons = `[{"text":"TEXT","way_out":"TEXT"}]`
	e := answering(t, map[string]string{
		"GET /v1/status?cluster=1": fill(`{"cluster":"TEXT","cluster_id":"CLUSTER","leader":"ONE","leader_name":"TEXT","paused":"TEXT",` +
			`"members":[` + member + `]}`),
		"GET /v1/status": fill(`{"cluster_id":"CLUSTER","members":[` + member + `]}`),
		"GET /v1/why?cluster=1": fill(`{"node":"TEXT","cluster":"TEXT","cluster_id":"CLUSTER","state":"TEXT","leader":"TEXT",` +
			`"leader_err":"TEXT","reasons":` + reasons + `,"leader_reasons":` + reasons + `}`),
		"GET /v1/plan":      fill(`{"if":"TEXT","changes":[{"text":"TEXT","why":` + reasons + `}],"waiting":` + reasons + `}`),
		"GET /v1/policy":    fill(`{"settings":{"paused":"TEXT"}}`),
		"GET /version":      fill(`{"muster":"TEXT"}`),
		"POST /v1/leave":    fill(`{"done":"TEXT"}`),
		"POST /v1/transfer": fill(`409|{"code":"refused","error":"TEXT","outcome":"did_not_happen"}`),
	})
	for _, command := range []string{"status", "members", "why", "plan", "policy", "version", "leave", "transfer"} {
		_, out, stderr := runMuster(nil, command, "--endpoint", e)
		if out += stderr; strings.ContainsAny(out, "\x1b\r") || strings.Contains(out, "\nforged") || !strings.Contains(out, `x\x1b[2J`) {
			t.Errorf("muster %s:\n%s", command, out)
		}
	}
}

// A member of release 0.6.0 sends no severities, no contacts and no reasons with its status. The check has to pass
// before such a member is upgraded.
func TestCheckOfThePreviousRelease(t *testing.T) {
	const members = `"members":[
{"id":"0000000000000001","name":"a","role":"voter","leader":true,"term":3,"match":12,"committed":12,"applied":12},
{"id":"0000000000000002","name":"b","role":"voter","term":3,"match":12,"committed":12,"applied":12},
{"id":"0000000000000003","name":"c","role":"voter","term":3,"match":12,"committed":12,"applied":12}]}`
	e := answering(t, map[string]string{
		"GET /v1/status?cluster=1": `{"cluster_id":"00000000000000090000000000000000","leader":"0000000000000001","term":3,
"from":"0000000000000001",` + members,
		"GET /v1/status": "{" + members,
		"GET /v1/plan":   `{"before":{"voters":3,"quorum":2,"active":3}}`,
		"GET /v1/why?cluster=1": `{"id":"0000000000000001","reasons":[{"code":"join_open","text":"anyone can join"}],
"survey":{"members":[{"id":"0000000000000002","name":"b"},{"id":"0000000000000003","name":"c"}]}}`,
	})
	for flag, want := range map[string]string{"--wait=0s": "the cluster is whole\n", "--can-stop": "a may be stopped now\n"} {
		want = "warning  anyone can join (reported by a)\n" + want
		if code, out, stderr := runMuster(nil, "check", flag, "--endpoint", e); code != cmdline.ExitOK || out != want {
			t.Errorf("%s: exit %d\n%s%s\nwant\n%s", flag, code, out, stderr, want)
		}
	}
}
