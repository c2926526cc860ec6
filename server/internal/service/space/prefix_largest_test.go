package space_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// why returns the reasons of all members.
func why(t *testing.T, c *admin.Client) string {
	t.Helper()
	answer, err := admin.Get[admin.WhyAnswer](t.Context(), c, "/v1/why?cluster=1")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range answer.Survey.Members {
		answer.Reasons = append(answer.Reasons, m.Reasons...)
	}
	return fmt.Sprintf("%+v", answer.Reasons)
}

// fill writes up to n values of 100 KiB, until one is refused.
func fill(t *testing.T, h *servertest.Host, n int, compressible bool, key func(int) string) {
	keys, value := pb.NewKVClient(h.Conn()), make([]byte, 100<<10)
	for i := range n {
		if !compressible {
			rand.Read(value)
		}
		if _, err := keys.Put(t.Context(), &pb.PutRequest{Key: []byte(key(i)), Value: value}); err != nil {
			return
		}
	}
}

func oneKey(int) string { return "/apps/hog/state" }

func TestWhyNamesThePrefixThatFillsTheStore(t *testing.T) { testFullStore(t, false) }

// With compressible values, the store is far below its quota while the alarm is raised.
func TestWhyNamesThePrefixWhileTheAlarmIsRaised(t *testing.T) { testFullStore(t, true) }

func testFullStore(t *testing.T, compressible bool) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.Limits.QuotaBytes = 2 << 20 })
		h, ctx := hosts[0], t.Context()
		expect := func(when string, count int, user string) {
			t.Helper()
			for _, h := range hosts {
				client := h.Admin()
				client.User, client.Password = user, user
				got := why(t, client)
				if strings.Count(got, `under "/apps/hog/"`) != count || count == 0 && strings.Contains(got, "apps") {
					t.Errorf("%s, %s says: %s", when, h.Name, got)
				}
			}
		}
		fill(t, h, 3, compressible, func(i int) string { return fmt.Sprint("/apps/modest/", i) })
		expect("with room", 0, "")
		fill(t, h, 15, compressible, oneKey)
		if !compressible {
			expect("nearly full", 1, "")
		}
		fill(t, h, 10, compressible, oneKey)
		if compressible {
			alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
			if _, err := pb.NewMaintenanceClient(h.Conn()).Alarm(ctx, alarm); err != nil {
				t.Fatal(err)
			}
		}
		expect("full", 1, "")
		for _, h := range hosts {
			h.Stop()
			h.Launch()
			c.WaitReady(h)
		}
		time.Sleep(10 * time.Second)
		expect("after a restart", 1, "")

		users := pb.NewAuthClient(h.Conn())
		_, addErr := users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "root"})
		_, grantErr := users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, enableErr := users.AuthEnable(ctx, &pb.AuthEnableRequest{})
		if err := errors.Join(addErr, grantErr, enableErr); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		expect("to a stranger", 0, "")
		expect("to root", 1, "root")
	})
}

func TestWhyNamesAPrefixOnlyIfTheStoreFillsTheDisk(t *testing.T) {
	for otherBytes, want := range map[int]bool{0: true, 20 << 20: false} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			h := c.Found(1, func(h *servertest.Host) { h.SetCapacity(32<<20, 0) })[0]
			f, err := h.Disk().Create("/other")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.WriteAt(make([]byte, otherBytes), 0); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			fill(t, h, 400, false, func(i int) string { return fmt.Sprint("job-", i) })
			time.Sleep(2 * time.Second)
			if got := why(t, h.Admin()); !strings.Contains(got, "NOSPACE") || strings.Contains(got, `under "job-"`) != want {
				t.Errorf("with %d bytes of other files: %s", otherBytes, got)
			}
		})
	}
}
