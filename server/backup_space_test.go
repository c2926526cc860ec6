package server_test

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// backedUp is a cluster with backups, whose target can have a fault.
type backedUp struct {
	*servertest.Cluster
	t      *testing.T
	hosts  []*servertest.Host
	client *clientv3.Client
}

// withEachTarget runs test for each state of the target. The first backup is verified before the fault begins.
// Below full depth, a cluster of several members gets only the read-only target.
func withEachTarget(t *testing.T, members int, prepare func(*servertest.Host), test func(c *backedUp, fault string)) {
	for _, fault := range []string{"healthy", "read-only", "slow", "hung"} {
		if members > 1 && fault != "read-only" && !depth.Full() {
			continue
		}
		t.Run(fmt.Sprint(members, "/", fault), func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, cluster *servertest.Cluster) {
				c := &backedUp{Cluster: cluster, t: t}
				c.hosts = c.Found(members, func(h *servertest.Host) {
					h.Config.Backup.To, h.Config.Backup.MaxLoss = servertest.SharedDir+"/backups", 2*time.Minute
					prepare(h)
				})
				c.client = etcdClientOf(t, cluster, c.hosts...)
				c.awaitOK()
				c.breakTarget(fault)
				defer c.repair()
				test(c, fault)
			})
		})
	}
}

func (c *backedUp) breakTarget(fault string) {
	switch fault {
	case "read-only":
		c.Shared.SetHook(func(crashfs.Op) error { return syscall.EROFS })
	case "slow":
		c.SetSharedDelay(3 * time.Second)
	case "hung":
		c.SetSharedDelay(time.Hour)
	}
}

func (c *backedUp) repair() {
	c.Shared.SetHook(nil)
	c.SetSharedDelay(0)
}

func (c *backedUp) check(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("%v; why: %v", err, c.hosts[0].Server().Why())
	}
}

func (c *backedUp) status() backups.Status {
	st, err := backups.Client{Admin: c.hosts[0].Admin()}.Status(c.t.Context())
	c.check(st, err)
	return st
}

// awaitOK waits until the backups work and hold no history, and reports whether they have a gap.
func (c *backedUp) awaitOK() (gap bool) {
	c.t.Helper()
	c.check(nil, eventually.Within(10*time.Minute, func() error {
		time.Sleep(time.Second)
		if st := c.status(); !st.OK || st.PendingBytes > 0 || st.HistoryBytes > 0 {
			return fmt.Errorf("the backups have the status %+v", st)
		}
		return nil
	}))
	return strings.Contains(fmt.Sprint(c.status().Notes), "gap")
}

// churn overwrites 200 KB of keys, and compacts after each megabyte. No put may fail.
func (c *backedUp) churn(megabytes int) {
	c.t.Helper()
	for range megabytes {
		for i := range 10 {
			c.check(nil, putRandom(c.t.Context(), c.client, fmt.Sprint("key/", i%2), 100_000))
			time.Sleep(10 * time.Millisecond)
		}
		resp, err := c.client.Get(c.t.Context(), "x")
		c.check(resp, err)
		c.check(c.client.Compact(c.t.Context(), resp.Header.Revision))
	}
}

// expectSmall checks that no member reports an alarm, or a size of a megabyte.
func (c *backedUp) expectSmall() {
	c.t.Helper()
	for _, h := range c.Running() {
		st, err := pb.NewMaintenanceClient(h.Conn()).Status(c.t.Context(), &pb.StatusRequest{})
		if c.check(st, err); len(st.Errors) > 0 || st.DbSizeInUse > st.DbSize || st.DbSize > 1<<20 {
			c.t.Errorf("%s has the status %v", h.Name, st)
		}
	}
}

func withSmallQuota(h *servertest.Host) { h.Config.Limits.QuotaBytes = 3 << 20 }

func TestHeldHistoryDoesNotCountForTheQuota(t *testing.T) {
	depth.Slow(t)
	for _, members := range []int{1, 3} {
		withEachTarget(t, members, withSmallQuota, func(c *backedUp, fault string) {
			c.check(backups.Client{Admin: c.hosts[0].Admin()}.Now(c.t.Context())) // opens a view
			c.churn(8)
			if fault == "read-only" {
				restartHost(c.t, c.Cluster, c.hosts[0])
				joiner := c.Add()
				withSmallQuota(joiner)
				c.check(nil, joiner.Start())
				c.WaitReady(joiner)
				c.churn(1)
				time.Sleep(5 * time.Second)
				c.expectSmall()
				if held := c.status().HistoryBytes; held < 8e6 || held > 10e6 {
					c.t.Errorf("%d bytes are reported as held, want about 9 MB", held)
				}
			}
			c.repair()
			if c.awaitOK() {
				c.t.Error("the backups have a gap")
			}
			c.churn(4) // the released history may still be in the tables
		})
	}
}

func TestRunbookWorksAtOnceWithBackups(t *testing.T) {
	depth.Slow(t)
	withEachTarget(t, 1, withSmallQuota, func(c *backedUp, _ string) {
		for range 2 {
			if accepted := putUntilRefused(c.t, c.client, 1, 100_000); accepted < 2<<20 || accepted > 3<<20 {
				c.t.Errorf("%d bytes were accepted with a quota of 3 MiB", accepted)
			}
			checkOutOfSpace(c.t, c.client, c.hosts)
			followRunbook(c.t, c.client, c.hosts, true)
			c.expectSmall()
			time.Sleep(3 * time.Second)
			c.expectSmall()
		}
		c.repair()
		if c.awaitOK() {
			c.t.Error("the backups have a gap")
		}
	})
}

func TestHeldHistoryYieldsToTheReserve(t *testing.T) {
	depth.Slow(t)
	smallDisk := func(h *servertest.Host) { h.SetCapacity(32<<20, 0) }
	for _, members := range []int{1, 3} {
		withEachTarget(t, members, smallDisk, func(c *backedUp, fault string) {
			c.churn(2)
			c.check(backups.Client{Admin: c.hosts[0].Admin()}.Now(c.t.Context()))
			c.churn(35)
			c.repair()
			if gap := c.awaitOK(); gap && fault == "healthy" || !gap && fault == "read-only" {
				c.t.Errorf("the backups report a gap: %t", gap)
			}
		})
	}
}
