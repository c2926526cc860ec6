package virtual

import (
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// An operator opens the console after a failure, on any member. That includes the member that has failed.
func TestEveryMemberListsPastFailures(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		want := func(count int, texts ...string) {
			t.Helper()
			time.Sleep(6 * time.Second)
			for _, h := range hosts {
				events, err := admin.Get[[]struct{ Text string }](t.Context(), h.Admin(), "/v1/events")
				check(t, err)
				all := ""
				for _, e := range events {
					all += e.Text + "\n"
				}
				for _, text := range texts {
					if got := strings.Count(all, text); got != count {
						t.Errorf("%s has %q %d times, want %d:\n%s", h.Name, text, got, count, all)
					}
				}
			}
		}
		restart := func(pause time.Duration, hosts ...*servertest.Host) {
			for _, h := range hosts {
				h.KillAndWait()
			}
			time.Sleep(pause)
			for _, h := range hosts {
				check(t, h.Start())
			}
			c.WaitReady(hosts...)
		}
		want(0, "restarted", "stopped responding", "no quorum")

		for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
			request := &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
			_, err := pb.NewMaintenanceClient(c.Leader().Conn()).Alarm(t.Context(), request)
			check(t, err)
			time.Sleep(200 * time.Millisecond)
		}
		want(1, "NOSPACE was cleared")

		followers := c.Followers()
		restart(0, followers[0])
		want(1, followers[0].Name+" was restarted")
		leader := c.Leader()
		restart(3*time.Second, leader)
		want(1, leader.Name+" stopped responding", leader.Name+" was restarted")
		restart(3*time.Second, followers...)
		want(1, "reaches only 1 of 3 voters", leader.Name+" stopped responding")
	})
}
