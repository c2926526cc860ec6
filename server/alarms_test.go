package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// TestAlarmsAndHealth: a raised alarm is ill health until it is left out.
func TestAlarmsAndHealth(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		eventually.True(t, "the leader takes the leases over", func() bool { return r.node.proposals() > 0 })
		maintenance.RaiseAlarm(context.Background(), r.services, pb.AlarmType_NOSPACE, 1)
		maintenance.RaiseAlarm(context.Background(), r.services, pb.AlarmType_NOSPACE, 1) // is raised already
		if n, proposals := len(r.store.Alarms()), r.node.proposals()-1; n != 1 || proposals != 1 {
			t.Fatalf("%d alarms, %d proposals; want one of each", n, proposals)
		}
		for path, want := range map[string]string{
			"/health":                   `503 {"health":"false","reason":"ALARM NOSPACE"}`,
			"/health?serializable=true": `503 {"health":"false","reason":"ALARM NOSPACE"}`,
			"/health?exclude=NOSPACE":   `200 {"health":"true","reason":""}`,
			"/health?exclude=CORRUPT":   `503 {"health":"false","reason":"ALARM NOSPACE"}`,
			"/readyz":                   "200 ok",
		} {
			if got := r.answer(t, path); got != want {
				t.Errorf("%s: %s, want %s", path, got, want)
			}
		}
		maintenance.RaiseAlarm(context.Background(), r.services, pb.AlarmType_CORRUPT, 1)
		if got := r.answer(t, "/readyz"); !strings.HasPrefix(got, "503 ") || !strings.Contains(got, "[-]data_corruption failed: ALARM CORRUPT") {
			t.Errorf("/readyz: %s", got)
		}
		if got := r.answer(t, "/readyz?exclude=data_corruption"); got != "200 ok" {
			t.Errorf("/readyz without the alarm: %s", got)
		}
	})
}

// Whoever raises an alarm, each member's log says once what it keeps from
// happening, and when it is over.
func TestAlarmsAreLogged(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		out := &logged{}
		r := newRigAt(t, bubble.Listen(t), func(c *Config) { c.Node.Logger = slog.New(slog.NewTextHandler(out, nil)) })
		maintenance.RaiseAlarm(t.Context(), r.services, pb.AlarmType_NOSPACE, 1)
		out.want(t, "muster alarm disarm")
		cmd, err := kv.Encode(&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.node.Propose(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
		out.want(t, "the alarm NOSPACE was cleared")
		if n := strings.Count(out.String(), "alarm_raised"); n != 1 {
			t.Errorf("the alarm was logged %d times:\n%s", n, out)
		}
	})
}

func (r *rig) answer(t testing.TB, path string) string {
	t.Helper()
	code, body := r.do(t, http.MethodGet, path)
	return fmt.Sprintf("%d %s", code, strings.TrimSpace(body))
}
