package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/statemachine"
)

// counter is a state machine that counts commands, in memory.
type counter struct{ n atomic.Int64 }

func (c *counter) Open(string) (uint64, error) { return 0, nil }

func (c *counter) Apply(_ uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	c.n.Add(int64(len(entries)))
	return make([]statemachine.Result, len(entries)), nil
}
func (c *counter) Checkpoint(string) error      { return nil }
func (c *counter) Restore(string, uint64) error { return nil }
func (c *counter) Durable() (uint64, error)     { return 0, nil }
func (c *counter) Close() error                 { return nil }

// testNode is a node whose disk can stall.
type testNode struct {
	*Node
	fs      *crashfs.FS
	machine *counter
	works   chan struct{} // closed: a disk that has stalled works again
}

// stall lets nothing that changes the disk return until the disk works again.
func (h *testNode) stall() {
	works := make(chan struct{})
	h.works = works
	h.fs.SetHook(func(crashfs.Op) error {
		<-works
		return nil
	})
}

// startNode starts the i-th of three founders on a disk.
func startNode(t *testing.T, network *transport.Memory, i int, fs *crashfs.FS) (*testNode, error) {
	t.Helper()
	name := fmt.Sprint("n", i)
	dir, err := datadir.Open("/data", datadir.Options{FS: fs, Name: name})
	if err != nil {
		return nil, err
	}
	log, err := raftlog.Open(dir.LogPath(), raftlog.Options{FS: fs})
	if err != nil {
		t.Fatal(err)
	}
	images, err := snapshot.Open(dir.SnapshotPath(), fs)
	if err != nil {
		t.Fatal(err)
	}
	repairs, err := datadir.OpenDamageTracker(dir)
	if err != nil {
		t.Fatal(err)
	}
	at := network.Node(name)
	l, err := at.Listen(name + ":1")
	if err != nil {
		t.Fatal(err)
	}
	h := &testNode{fs: fs, machine: &counter{}}
	id := dir.Identity()
	h.Node, err = Start(Config{
		Config: member.Config{
			Self:  wire.Identity{Incarnation: id.Incarnation, NodeID: id.Incarnation.NodeID(), Name: name, PeerAddr: name + ":1"},
			Epoch: id.Epoch, Boots: id.Boots, Cluster: "c", Mode: formation.Static,
			Seeds: []string{"n1:1", "n2:1", "n3:1"}, Nonce: make([]byte, 16),
			Heartbeat: 20 * time.Millisecond, ElectionTicks: 10, SnapshotLogBytes: 1 << 30, MaxPendingBytes: 1 << 20,
			Disk: member.Disk{Log: log, Snapshots: images, State: dir, Machine: h.machine},
		},
		MaxCommandBytes: 1 << 10, Dir: dir, Repairs: repairs, Room: fsys.NewRoom(),
		DiskSpace: func() (int64, int64, error) { return 1 << 40, 1 << 40, nil },
		Network:   at, Listeners: []net.Listener{l}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if h.works != nil {
			close(h.works)
		}
		_ = h.Close()
	})
	return h, nil
}

// TestLeaderWhoseDiskStalls: others lead within seconds, the member says what is the
// matter with it, ends when it is told to, and can be started again.
func TestLeaderWhoseDiskStalls(t *testing.T) {
	network, nodes := transport.NewMemory(), []*testNode{}
	for i := 1; i <= 3; i++ {
		h, err := startNode(t, network, i, crashfs.New())
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, h)
	}
	for _, h := range nodes {
		if err := h.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	propose := func(h *testNode) error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := h.Propose(ctx, []byte("x"))
		return err
	}
	at := slices.IndexFunc(nodes, func(h *testNode) bool { return h.Glance().Leader == h.cfg.Self.NodeID })
	if at < 0 {
		t.Fatal("nobody leads")
	}
	old, other := nodes[at], nodes[(at+1)%3]
	if err := propose(old); err != nil {
		t.Fatal(err)
	}
	old.stall()
	written := make(chan error, 1)
	go func() { written <- propose(old) }()
	eventually.True(t, "another member leads", func() bool {
		l := other.Glance().Leader
		return l != 0 && l != old.cfg.Self.NodeID
	})
	if err := propose(other); err != nil {
		t.Errorf("write at a member whose disk works: %v", err)
	}
	told := func() bool {
		return slices.ContainsFunc(old.Why(), func(r event.Reason) bool { return r.Code == "disk_stalled" })
	}
	if !told() {
		t.Errorf("reasons %v, want disk_stalled", old.Why())
	}
	eventually.True(t, "the member finds that it can't follow", func() bool { return old.live.View().CutOff })
	if l := old.Glance().Leader; l != 0 {
		t.Errorf("clients who need a leader are told of %s, and stay", l)
	}
	if err := propose(old); !errors.Is(err, live.ErrNotLeader) {
		t.Errorf("write at a member that can't store it: %v, want ErrNotLeader", err)
	}
	if _, err := old.ReadIndex(t.Context()); !errors.Is(err, live.ErrNotLeader) {
		t.Errorf("read at a member that can't follow: %v, want ErrNotLeader", err)
	}

	if err := old.Close(); !errors.Is(err, live.ErrStalled) {
		t.Errorf("Close: %v, want ErrStalled", err)
	}
	if err := <-written; err == nil {
		t.Error("the write whose log entry is on no disk of this member was acknowledged by it")
	}
	close(old.works)
	old.works = nil
	var again *testNode
	eventually.True(t, "the directory is released once the disk works", func() (ok bool) {
		h, err := startNode(t, network, at+1, old.fs)
		again = h
		return err == nil
	})
	eventually.True(t, "the member has caught up", func() bool { return again.machine.n.Load() == other.machine.n.Load() })
}

// TestCloseOnSlowDisk: closing syncs the log more than once. A disk that takes less than
// the limit for each sync has not stalled.
func TestCloseOnSlowDisk(t *testing.T) {
	network, nodes := transport.NewMemory(), []*testNode{}
	for i := 1; i <= 3; i++ {
		h, err := startNode(t, network, i, crashfs.New())
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, h)
	}
	h := nodes[0]
	if err := h.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.fs.SetHook(func(op crashfs.Op) error {
		if op.Kind == crashfs.Sync || op.Kind == crashfs.SyncData {
			time.Sleep(h.stallLimit() * 7 / 10)
		}
		return nil
	})
	if err := h.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
}
