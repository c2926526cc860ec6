package virtual

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// A snapshot takes eight seconds to send, in which the log grows by eight times logBytes.
const (
	storeBytes = 800_000
	logBytes   = 10_000
	sendRate   = 100_000 // bytes per second
	writeRate  = 10_000  // bytes per second
)

func smallLog(h *servertest.Host) {
	h.Config.Node.SnapshotLogBytes, h.Config.Node.SnapshotSendBytesPerSecond = logBytes, sendRate
}

// keepWriting writes to h at writeRate until the test ends.
func keepWriting(t *testing.T, h *servertest.Host) {
	var writing sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(func() { cancel(); writing.Wait() })
	kv := pb.NewKVClient(h.Conn())
	writing.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			_ = put(ctx, kv, fmt.Sprint("busy", i), writeRate/4) // the tests check the effect
			time.Sleep(time.Second / 4)
		}
	})
}

// awaitCaughtUp fails unless the hosts serve linearizable reads within the given time.
func awaitCaughtUp(t *testing.T, limit time.Duration, hosts ...*servertest.Host) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	for _, h := range hosts {
		if err := h.Server().Ready(ctx); err != nil {
			t.Fatalf("%s has not caught up after %v: %v; it reports %v", h.Name, limit, err, h.Server().Why())
		}
	}
}

// checkCompacted checks that the leader keeps no more of its log than usual.
func checkCompacted(t *testing.T, leader *servertest.Host) {
	t.Helper()
	if s := leader.Server().Status(); s.Last-s.First > 20 {
		t.Errorf("the log still holds the entries %d to %d", s.First, s.Last)
	}
}

func TestJoinersCatchUpWhileTheLogIsCompacted(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader := c.Found(1, smallLog)[0]
		putMany(t, leader, "data", 8, storeBytes/8)
		keepWriting(t, leader)
		joiners := []*servertest.Host{c.Add(), c.Add()}
		joiners[1].SetApplyDelay(100 * time.Millisecond)
		start(t, joiners...)
		awaitCaughtUp(t, 45*time.Second, joiners...)
		time.Sleep(3 * time.Second)
		checkCompacted(t, leader)
	})
}

func TestLaggingVoterCatchesUpWhileTheLogIsCompacted(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Found(3, smallLog)
		leader, voter := c.Leader(), c.Followers()[0]
		voter.Kill()
		putMany(t, leader, "data", 8, storeBytes/8)
		keepWriting(t, leader)
		time.Sleep(5 * time.Second)
		checkCompacted(t, leader)
		start(t, voter)
		awaitCaughtUp(t, 20*time.Second, voter)
	})
}

func TestVanishedJoinerDoesNotHoldTheLog(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader := c.Found(1, smallLog)[0]
		putMany(t, leader, "data", 8, storeBytes/8)
		keepWriting(t, leader)
		joiner := c.Add()
		start(t, joiner)
		time.Sleep(5 * time.Second)
		joiner.Kill() // while it receives the snapshot
		time.Sleep(50 * time.Second)
		checkCompacted(t, leader)
		start(t, joiner)
		awaitCaughtUp(t, time.Minute, joiner)
		joiner.Kill() // while the leader has the entries that it needs next
		time.Sleep(40 * time.Second)
		checkCompacted(t, leader)
	})
}

// deleteStore kills a server, and deletes its store and the tables of its snapshot.
func deleteStore(t *testing.T, h *servertest.Host) {
	h.Kill()
	for _, file := range servertest.Files(h.Disk(), servertest.DataDir) {
		if strings.HasSuffix(file, ".sst") || strings.HasPrefix(file, servertest.DataDir+"/machine/") {
			check(t, h.Disk().Remove(file))
		}
	}
}

func TestRepairedMemberNeedsNoSecondSnapshot(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, joiner := c.Found(1, smallLog)[0], c.Add() // a founder would rebuild its store from its log
		start(t, joiner)
		c.WaitReady(joiner)
		putMany(t, leader, "data", 8, storeBytes/8)
		keepWriting(t, leader)
		time.Sleep(3 * time.Second)
		deleteStore(t, joiner)
		began := time.Now()
		start(t, joiner)
		c.WaitReady(joiner)
		if took, transfer := time.Since(began), storeBytes/sendRate*time.Second; took < transfer/2 || took > transfer*3/2 {
			t.Errorf("the repair took %v, and one transfer takes %v", took, transfer)
		}
	})
}
