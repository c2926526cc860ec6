package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

func (r *rig) say(t testing.TB, path, body string) (int, string) {
	t.Helper()
	req, err := http.NewRequest("POST", "http://"+r.addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	return r.send(t, req)
}

func TestPolicyEndpoint(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		r.node.set(func(st *cluster.Status) { st.Policy = cluster.Policy{TargetVoters: 7} })
		if code, body := r.do(t, "GET", "/v1/policy"); code != 200 || !strings.Contains(body, `"target-voters":"7"`) || !strings.Contains(body, `"floor":""`) {
			t.Errorf("%d %s", code, body)
		}
		if code, body := r.say(t, "/v1/policy", `{"settings":{"floor":"3"},"why":"so"}`); code != 200 || !strings.Contains(body, `floor to \"3\"`) {
			t.Errorf("%d %s", code, body)
		}
		if got := strings.Join(r.node.calls, ";"); got != "set map[floor:3] because so" {
			t.Errorf("calls: %s", got)
		}
		// What can't be is refused before the cluster is asked.
		for body, says := range map[string]string{
			"":                            "want a JSON object",
			"{}":                          "want a JSON object",
			`{"settings":{"floor":"9"}}`:  "want 1 to target-voters (7)",
			`{"settings":{"fish":"9"}}`:   "unknown setting",
			`{"settings":{"floor":9}}`:    "want a JSON object",
			`{"settings":{"floor":"-1"}}`: "want a positive number",
		} {
			if code, got := r.say(t, "/v1/policy", body); code != 400 || !strings.Contains(got, says) || !strings.Contains(got, "did_not_happen") {
				t.Errorf("%s: %d %s", body, code, got)
			}
		}
		if len(r.node.calls) != 1 {
			t.Errorf("calls: %v", r.node.calls)
		}
	})
}

func TestPlanEndpoint(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		if code, body := r.do(t, "GET", "/v1/plan?if=remove+b"); code != 200 || !strings.Contains(body, `"if":"remove b"`) {
			t.Errorf("%d %s", code, body)
		}
		r.node.opErr = fmt.Errorf("%w: explode is not understood", muster.ErrConfig)
		if code, body := r.do(t, "GET", "/v1/plan?if=explode"); code != 400 || !strings.Contains(body, "explode") {
			t.Errorf("%d %s", code, body)
		}
		// A leader that is not one any more doesn't ask itself.
		r.node.opErr = muster.ErrNotLeader
		if code, body := r.do(t, "GET", "/v1/plan"); code != 503 || !strings.Contains(body, "no_leader") {
			t.Errorf("%d %s", code, body)
		}
	})
}

// Members that are behind NAT or a firewall advertise client addresses that the others can't reach.
func TestStatusNeedsNoClientPorts(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		unreachable := bubble.FreeAddr(t)
		x := startTrioWith(t, func(_ int, c *Config) { c.Advertise = unreachable })
		_, others := x.leader()
		c := &admin.Client{Addr: others[0].ports[0].Addr().String(), Do: newHTTPClient(t, nil).Do}
		if _, err := c.Plan(t.Context(), ""); err != nil {
			t.Errorf("plan: %v", err)
		}
		disks, err := c.Disks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i, m := range others[0].ClusterStatus(t.Context()).Members {
			if m.Err != "" || m.ClientAddr != unreachable || disks[i].Total == 0 {
				t.Errorf("%+v with the disk %+v", m, disks[i])
			}
		}
	})
}
