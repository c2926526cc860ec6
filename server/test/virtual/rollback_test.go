package virtual

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// put writes a value that can't be compressed.
func put(ctx context.Context, kv pb.KVClient, key string, size int) error {
	return putWithin(ctx, 2*time.Second, kv, key, size)
}

func putWithin(ctx context.Context, timeout time.Duration, kv pb.KVClient, key string, size int) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	value := make([]byte, size)
	rand.Read(value)
	_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value})
	return err
}

func putMany(t *testing.T, h *servertest.Host, prefix string, count, size int) {
	t.Helper()
	kv := pb.NewKVClient(h.Conn())
	for i := range count {
		eventually.NoError(t, "a put succeeds", func() error { return put(t.Context(), kv, fmt.Sprint(prefix, i), size) })
		time.Sleep(20 * time.Millisecond) // lets the members take snapshots
	}
}

// count returns the number of keys with a prefix, by a linearizable read.
func count(t *testing.T, h *servertest.Host, prefix string) (int64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	resp, err := pb.NewKVClient(h.Conn()).Range(ctx, &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "~"), CountOnly: true})
	return resp.GetCount(), err
}

func start(t *testing.T, hosts ...*servertest.Host) {
	t.Helper()
	for _, h := range hosts {
		check(t, h.Start())
	}
}

// rollback is a cluster in which the leader's disk is put back while the members that have its
// later writes are cut off.
type rollback struct {
	members    int
	logBytes   int64 // between two snapshots; 0 for the default
	elections  int   // among the holders, before they write
	written    int   // puts after the rollback
	restart    bool  // the members that have lost the writes are restarted before the holders return
	joined     bool  // the first holder is no founder, so its log doesn't reach back to the founding
	removeThem bool  // they also remove the holders
}

const lostPuts = 50

func TestLostWritesHaltTheCluster(t *testing.T) {
	depth.Slow(t)
	for name, r := range map[string]rollback{
		"shorter log":         {members: 3},
		"longer log":          {members: 3, written: 2 * lostPuts},
		"snapshot":            {members: 3, logBytes: 1000, written: 3 * lostPuts, restart: true},
		"five members":        {members: 5, written: 5},
		"same term":           {members: 3, elections: 1, written: 5},
		"later term":          {members: 3, elections: 3, written: 5},
		"holder was replaced": {members: 3, written: 5, removeThem: true},
	} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				holders := r.create(t, c)
				keep := checkHalted(t, c, holders)
				for _, h := range c.Hosts() {
					h.PowerOff(crashfs.None)
				}
				start(t, c.Hosts()...)
				if again := checkHalted(t, c, holders); again != keep {
					t.Errorf("the member to keep was %s, and is %s after a restart", keep.Name, again.Name)
				}
				reform(t, c, keep)
			})
		})
	}
}

// The old copy knows neither the other members nor that it needs them.
func TestOnlyMemberIsPutBackToBeforeOthersJoined(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		founder := c.Found(1, nil)[0]
		old := founder.Disk().Kill()
		joiners := []*servertest.Host{c.Add(), c.Add()}
		start(t, joiners...)
		c.WaitReady(joiners...)
		putMany(t, founder, "lost", lostPuts, 100)
		founder.ReplaceDisk(old)
		start(t, founder)
		checkHalted(t, c, joiners)
		for _, h := range c.Hosts() {
			h.Kill()
		}
		start(t, founder)
		if time.Sleep(5 * time.Second); founder.Server().Status().Leader != cluster.NodeID(0) {
			t.Error("the old copy has elected itself after a restart")
		}
		start(t, joiners...)
		reform(t, c, checkHalted(t, c, joiners))
	})
}

// A repair must not replace the last copy by the snapshot of a member that has lost writes.
func TestDamagedHolderKeepsItsLog(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		holder := rollback{members: 3, logBytes: 1000, written: 3 * lostPuts, joined: true}.create(t, c)[0]
		deleteStore(t, holder)
		start(t, holder)
		time.Sleep(15 * time.Second)
		for _, h := range c.Hosts() {
			if h == holder {
				continue
			}
			if why := h.Server().Why(); len(why) != 1 || !strings.HasPrefix(why[0].WayOut, "keep the data directory of "+holder.Name) {
				t.Errorf("%s reports %v", h.Name, why)
			}
		}
	})
}

// create returns the members that have the lost writes.
func (r rollback) create(t *testing.T, c *servertest.Cluster) (holders []*servertest.Host) {
	c.Found(r.members, func(h *servertest.Host) { h.Config.Node.SnapshotLogBytes = r.logBytes })
	time.Sleep(time.Second)
	leader, followers := c.Leader(), c.Followers()
	behind, holders := followers[:r.members/2], followers[r.members/2:]
	if r.joined {
		holders[0].Rejoin()
		start(t, holders[0])
		time.Sleep(10 * time.Second) // until it votes
	}
	for _, h := range behind {
		h.Kill()
	}
	old := leader.Disk().Kill()
	for i := range r.elections {
		from, to := leader, holders[0]
		if i%2 == 1 {
			from, to = to, from
		}
		check(t, from.Server().Transfer(t.Context(), to.Server().Status().Self.ID))
		time.Sleep(time.Second)
	}
	putMany(t, leader, "lost", lostPuts, 100)
	forgetful := append(slices.Clip(behind), leader)
	for _, a := range holders {
		for _, b := range forgetful {
			c.Net.Block(a.Name, b.Name)
			c.Net.Block(b.Name, a.Name)
		}
	}
	leader.ReplaceDisk(old)
	start(t, forgetful...)
	c.WaitReady(forgetful...)
	putMany(t, leader, "new", r.written, 100)
	if r.restart {
		for _, h := range forgetful {
			h.Kill()
			start(t, h)
		}
		c.WaitReady(forgetful...)
	}
	if r.removeThem {
		check(t, leader.Server().RemoveBelowFloor(t.Context(), holders[0].Server().Status().Self.ID))
	}
	c.Net.Heal()
	return holders
}

// checkHalted checks that no member serves, and returns the member that all of them say to keep.
func checkHalted(t *testing.T, c *servertest.Cluster, holders []*servertest.Host) (keep *servertest.Host) {
	t.Helper()
	time.Sleep(15 * time.Second) // the hash check would have reported a difference by now
	for _, h := range c.Hosts() {
		if h.Server() == nil {
			t.Fatalf("%s has ended: %v", h.Name, h.Err())
		}
		why := h.Server().Why()
		if len(why) != 1 || why[0].Code != reasoncode.ConflictLogsDiffer {
			t.Fatalf("%s reports %v", h.Name, why)
		}
		i := slices.IndexFunc(holders, func(w *servertest.Host) bool {
			return strings.HasPrefix(why[0].WayOut, "keep the data directory of "+w.Name)
		})
		if i < 0 || keep != nil && keep != holders[i] {
			t.Fatalf("%s says to keep another member: %v", h.Name, why)
		}
		keep = holders[i]
		if put(t.Context(), pb.NewKVClient(h.Conn()), "late", 1) == nil {
			t.Errorf("%s takes a put", h.Name)
		}
		if n, err := count(t, h, "lost"); err == nil {
			t.Errorf("%s reads %d keys", h.Name, n)
		}
		if err := beginSnapshot(t, h); (err == nil) != (h == keep) {
			t.Errorf("a snapshot of %s, while %s is to be kept: %v", h.Name, keep.Name, err)
		}
		if _, err := h.Get(t.Context(), "/health"); err == nil {
			t.Errorf("%s is healthy", h.Name)
		}
		if leader := h.Server().Status().Leader; leader != cluster.NodeID(0) {
			t.Errorf("%s follows %s, which could renew leases", h.Name, leader)
		}
	}
	return keep
}

// beginSnapshot returns the error with which a member refuses to send a snapshot, or nil.
func beginSnapshot(t *testing.T, h *servertest.Host) error {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := pb.NewMaintenanceClient(h.Conn()).Snapshot(ctx, &pb.SnapshotRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}

// reform follows the advice, and checks that all members get the lost writes.
func reform(t *testing.T, c *servertest.Cluster, keep *servertest.Host) {
	t.Helper()
	for _, h := range c.Hosts() {
		h.Kill()
	}
	for _, h := range c.Hosts() {
		remains, err := muster.OpenRemains(h.Context(), servertest.DataDir)
		check(t, err)
		check(t, remains.Close())
		report, err := recovery.Inspect(servertest.DataDir, recovery.Options{FS: h.Disk()})
		check(t, err)
		if report.BestCopy != (h == keep) || (remains.BetterCopy == keep.Name) == (h == keep) {
			t.Errorf("%s is to be kept, but %s names %q and reports %+v", keep.Name, h.Name, remains.BetterCopy, report)
		}
		_, err = recovery.ForceNew(servertest.DataDir, recovery.Options{FS: h.Disk()})
		if (err == nil) != (h == keep) {
			t.Fatalf("force-new on %s, while %s is to be kept: %v", h.Name, keep.Name, err)
		}
		if h != keep {
			h.Rejoin()
		}
	}
	start(t, c.Hosts()...)
	c.WaitReady(c.Hosts()...)
	for _, h := range c.Hosts() {
		if n, err := count(t, h, "lost"); n != lostPuts {
			t.Errorf("%s has %d of the %d lost keys: %v", h.Name, n, lostPuts, err)
		}
	}
}
