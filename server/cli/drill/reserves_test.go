package drill

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// This file has the faults that use up disk space, file descriptors, memory or bandwidth.

// fillDisk lets another program take the free bytes or inodes of a member's disk for a while.
func fillDisk(e *episode, d dice) bool {
	m, inodes, left := e.anyTarget(d), d.percent(25), pick[int64](d, 0, 1, 10)
	bytesUsed, inodesUsed := m.Disk().Used()
	if inodes {
		e.say("the disk of %s has %d free inodes", m.Name, left)
		m.SetCapacity(0, inodesUsed+left)
	} else {
		e.say("the disk of %s has %d free blocks", m.Name, left)
		m.SetCapacity(max(1, bytesUsed+left*4096), 0)
	}
	e.sleep(d.between(2*time.Second, 15*time.Second))
	e.say("the disk of %s has room again", m.Name)
	m.SetCapacity(0, 0)
	return true
}

// fillDiskOfOneMember lets another program take all free bytes of one disk. No put may fail for a client that
// knows all members.
func fillDiskOfOneMember(e *episode, d dice) bool {
	full := e.target(d)
	if e.voters < 3 || e.options.quota > 0 {
		return false
	}
	bytesUsed, _ := full.Disk().Used()
	e.say("the disk of %s is full", full.Name)
	full.SetCapacity(bytesUsed, 0)
	defer full.SetCapacity(0, 0)
	e.sleep(5 * e.options.electionTimeout)
	for range 20 {
		for _, m := range e.all() {
			err := within(e.ctx, 10*time.Second, func(ctx context.Context) error { return e.root.put(ctx, m, largePrefix+"0", 50_000) })
			if err != nil && (m != full || !wasSentAway(err)) {
				e.fail("a put at %s has failed while the disk of %s was full: %v", m.Name, full.Name, err)
			}
		}
	}
	return true
}

// takeAllInodes lets another program take the free inodes of all disks. Puts must then be refused with NOSPACE,
// and a snapshot and a compaction must still succeed.
func takeAllInodes(e *episode, d dice) bool {
	for _, m := range e.all() {
		defer m.SetCapacity(0, 0)
	}
	// A member can free inodes by merging small tables, and then rightly accepts puts. So try up to three times.
	refused := false
	for attempt := 0; attempt < 3 && !refused; attempt++ {
		e.useUpInodes()
		refused = e.putUntilRefused(30)
	}
	if !refused {
		e.fail("puts don't get NOSPACE although no inode is free")
		return true
	}
	e.saveOnFullDisk(d)
	err := within(e.ctx, 20*time.Second, e.reclaimSpace)
	for n := 0; status.Code(err) == codes.Unavailable && n < 5 && sleep(e.ctx, time.Second); n++ { // the leader may have changed
		err = within(e.ctx, 20*time.Second, e.reclaimSpace)
	}
	if err != nil {
		e.fail("etcd's runbook has failed without inodes: %v", err)
	}
	return true
}

// useUpInodes lets the members create their reserve files, and then leaves no free inode on any disk.
func (e *episode) useUpInodes() {
	for _, m := range e.all() {
		m.SetCapacity(0, 1000)
	}
	e.sleep(5 * time.Second)
	e.say("no disk has a free inode")
	for _, m := range e.all() {
		_, inodesUsed := m.Disk().Used()
		m.SetCapacity(0, inodesUsed)
	}
}

// historyBytes is the size of the values that fill a disk.
const historyBytes = 200 << 10

func (e *episode) putHistory(ctx context.Context) error {
	return e.root.put(ctx, e.leader(), largePrefix+"history", historyBytes)
}

// putUntilRefused overwrites one key until a put gets NOSPACE. It returns false if more than the given number of puts
// succeed first. It retries other errors for 20 seconds, because a leader with a nearly full disk returns Unavailable
// while it transfers its leadership.
func (e *episode) putUntilRefused(most int) bool {
	for lastPut := time.Now(); most >= 0 && e.ctx.Err() == nil; e.sleep(50 * time.Millisecond) {
		switch err := within(e.ctx, 5*time.Second, e.putHistory); {
		case errors.Is(err, rpctypes.ErrGRPCNoSpace):
			e.say("puts are refused")
			return true
		case err == nil:
			most, lastPut = most-1, time.Now()
		case time.Since(lastPut) > 20*time.Second:
			e.fail("puts on full disks fail, but not with NOSPACE: %v", err)
		}
	}
	return false
}

// saveOnFullDisk checks that a snapshot can be saved.
func (e *episode) saveOnFullDisk(d dice) {
	if !saveSnapshot(e, d) && !e.saveAs(pick(d, e.all()...), snapshot.Etcd) { // the native format needs free space
		e.fail("no snapshot can be saved on a full disk")
	}
}

// fillDiskWithHistory gives all members small disks, and fills them with history. etcd's runbook must then make room,
// on the same disks.
func fillDiskWithHistory(e *episode, d dice) bool {
	const room = 24 << 20
	for _, m := range e.all() {
		bytesUsed, _ := m.Disk().Used()
		m.SetCapacity(bytesUsed+room, 0)
		defer m.SetCapacity(0, 0)
	}
	e.say("all disks have %d free bytes, and history fills them", room)
	if !e.putUntilRefused(2 * room / historyBytes) {
		e.fail("puts don't get NOSPACE although the disks are full")
	}
	e.saveOnFullDisk(d)
	err := eventually.Within(time.Minute, func() error {
		return within(e.ctx, 20*time.Second, func(ctx context.Context) error {
			if err := e.reclaimSpace(ctx); err != nil {
				return err
			}
			return e.putHistory(ctx)
		})
	})
	if err != nil {
		e.fail("etcd's runbook for a full disk has failed: %v", err)
	}
	return true
}

// openIdleConnections opens more connections to one port than the member may have descriptors, and sends nothing.
func openIdleConnections(e *episode, d dice) bool {
	m := e.target(d)
	addr, duration := pick(d, m.ClientAddr(), m.ClientAddr(), m.PeerAddr()), d.between(2*time.Second, 15*time.Second)
	limit := int64(e.options.descriptors)
	if limit == 0 {
		return false
	}
	e.say("%d idle connections to %s are opened", limit+50, addr)
	var open atomic.Int64
	var reading sync.WaitGroup
	defer reading.Wait()
	for range limit + 50 {
		if conn, err := e.Net.Node("idle").Dial(e.ctx, addr); err == nil {
			defer conn.Close()
			open.Add(1)
			reading.Go(func() {
				io.Copy(io.Discard, conn)
				open.Add(-1)
			})
		}
		e.sleep(2 * time.Millisecond)
	}
	if e.sleep(time.Second); m.Server() != nil && open.Load() >= limit {
		e.fail("%s keeps %d idle connections open, and has no descriptor left for its store", m.Name, open.Load())
	}
	e.sleep(duration)
	e.say("the idle connections are closed")
	return true
}

// fillLarge writes n values of 100 KB below a prefix.
func (e *episode) fillLarge(prefix string, n int) bool {
	for i := range n {
		if e.root.put(e.ctx, e.leader(), fmt.Sprint(prefix, i), 100_000) != nil {
			return false
		}
	}
	return true
}

// joinSlowly replaces a member over a network that needs many times as long for a snapshot as the writes
// need to fill the log between two snapshots. It is still much faster than the writes, so the member must catch up.
func joinSlowly(e *episode, d dice) bool {
	if e.voters < 3 || !e.fillLarge(largePrefix, 20) {
		return false
	}
	m := e.anotherWithData(d, e.leader())
	bytesUsed, _ := e.leader().Disk().Used()
	rate := max(200_000, bytesUsed/30)
	e.say("%s joins anew, with a limit of %d bytes per second", m.Name, rate)
	m.SetBandwidth(rate)
	defer m.SetBandwidth(0)
	e.destroyed.Store(true)
	m.replaceDisk(nil)
	ctx, cancel := context.WithCancel(e.ctx)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer cancel()
	writing.Go(func() {
		for sleep(ctx, 300*time.Millisecond) {
			_ = e.root.put(ctx, e.leader(), largePrefix+"0", 15_000)
		}
	})
	e.heal()
	return true
}

// readSlowly lets one client read a list very slowly, while a second one waits for a list that is larger than
// the memory for responses. The list of a third client fits beside the first, and must not wait.
func readSlowly(e *episode, d dice) bool {
	m := pick(d, e.all()...)
	if !e.fillLarge(largePrefix, 12) {
		return false
	}
	e.say("a client of %s reads slowly", m.Name)
	slow := e.newCaller("root", e.slowReading()...)
	defer slow.close()
	short := &pb.RangeRequest{Key: []byte(largePrefix + "10"), RangeEnd: []byte(largePrefix + "12")}
	ctx, cancel := context.WithCancel(e.ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	reading.Go(func() { slow.read(ctx, m, short) })
	e.sleep(time.Second)
	reading.Go(func() { e.root.read(ctx, m, listLarge()) })
	e.sleep(500 * time.Millisecond)
	if err := within(ctx, 2*time.Second, func(ctx context.Context) error { return errorOf(e.root.read(ctx, m, short)) }); err != nil {
		e.fail("a list of 200 KB has failed at %s while another client read slowly: %v", m.Name, err)
	}
	return true
}

// slowReading returns the options for a caller whose connections are of the type slowConn.
func (e *episode) slowReading() []grpc.DialOption {
	return append(smallWindow(), grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := e.Net.Node(servertest.ClientHost).Dial(ctx, addr)
		return slowConn{conn}, err
	}))
}

// slowConn is a connection that reads 20 KB per second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 2000)])
	time.Sleep(time.Duration(n) * time.Second / 20_000)
	return n, err
}
