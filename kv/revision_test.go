package kv_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// newCluster returns a cluster of stores that is not started yet, and the stores of its members by name.
func newCluster(t *testing.T, founders int) (*mustertest.Cluster, map[string]*kv.Store) {
	stores := map[string]*kv.Store{}
	return mustertest.New(t, mustertest.Options{Founders: founders, Machine: func(name string) statemachine.Machine {
		stores[name] = kv.New(kv.Options{CacheBytes: 1 << 20})
		return stores[name]
	}}), stores
}

// put writes a key, and returns the revision of the write.
func put(t *testing.T, c *mustertest.Cluster) int64 {
	t.Helper()
	command, _ := kv.EncodePut(&pb.PutRequest{Key: []byte("key")})
	result, err := c.Leader(t.Context()).Propose(t.Context(), command)
	if err != nil {
		t.Fatal(err)
	}
	return result.(kv.Reply).Response.(*pb.PutResponse).Header.Revision
}

// A watch that resumes at a revision that is used again would miss changes without an error.
func TestEachRestoreBeginsAboveEarlierRevisions(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "snapshot")
		old, _ := newCluster(t, 1)
		old.Start()
		put(t, old)
		old.SaveSnapshot(t.Context(), file)
		seen := put(t, old)
		old.Crash()
		for _, x := range []struct {
			founders int
			empty    []string
		}{{1, nil}, {3, nil}, {3, []string{"n1", "n3"}}} {
			time.Sleep(time.Second)
			c, stores := newCluster(t, x.founders)
			c.RestoreSnapshot(file)
			for _, name := range x.empty {
				c.Wipe(name)
			}
			c.Start()
			c.Ready(t.Context())
			first := put(t, c)
			if first <= seen {
				t.Fatalf("%+v: the first write has revision %d, but the last cluster has reached %d", x, first, seen)
			}
			c.Restart()
			c.Ready(t.Context())
			seen = put(t, c)
			for name, store := range stores {
				if _, err := c.Member(name).ReadIndex(t.Context()); err != nil {
					t.Fatal(err)
				}
				if current, compacted := store.Revision(); current != first+1 || compacted != first-1 {
					t.Errorf("%+v: %s is at revision %d, compacted at %d; the first write had %d", x, name, current, compacted, first)
				}
			}
			c.Crash()
		}
	})
}

// saveStore returns a snapshot file of a store that has had one write.
func saveStore(t *testing.T) string {
	file := filepath.Join(t.TempDir(), "snapshot")
	old, _ := newCluster(t, 1)
	old.Start()
	put(t, old)
	old.SaveSnapshot(t.Context(), file)
	old.Crash()
	return file
}

// If founders had different jump entries at the same index and term, Raft would not notice, and they would diverge.
func TestFoundersJumpAlikeAfterAnInterruptedStartAlone(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, stores := newCluster(t, 3)
		c.RestoreSnapshot(saveStore(t))
		obstacle := filepath.Join(c.Dir("n1"), "state.tmp", "obstacle")
		if err := os.MkdirAll(obstacle, 0o700); err != nil {
			t.Fatal(err)
		}
		alone := muster.Config{Name: "n1", DataDir: c.Dir("n1"), Single: true, PeerListen: "n1:2380", Network: transport.NewMemory().Node("n1")}
		if node, err := muster.Start(t.Context(), alone, kv.New(kv.Options{CacheBytes: 1 << 20})); err == nil {
			t.Fatal("the node has started although it can't write its state", node.Close())
		}
		if err := os.RemoveAll(filepath.Dir(obstacle)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.Start()
		c.Ready(t.Context())
		want := put(t, c)
		for name, store := range stores {
			_, err := c.Member(name).ReadIndex(t.Context())
			if got, _ := store.Revision(); err != nil || got != want {
				t.Errorf("%s is at revision %d, want %d; %v", name, got, want, err)
			}
		}
	})
}

// ownCommands is a state machine that embeds a store, but knows none of its commands.
type ownCommands struct{ *kv.Store }

func (m ownCommands) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	if len(entries) > 0 {
		return nil, errors.New("unknown command")
	}
	return m.Store.Apply(through, nil)
}

func TestWrapperOfAStoreGetsNoForeignCommand(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine {
			return ownCommands{kv.New(kv.Options{CacheBytes: 1 << 20})}
		}})
		c.RestoreSnapshot(saveStore(t))
		c.Start()
		if _, err := c.Leader(t.Context()).ReadIndex(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestRestoredStoreIsNotReformedWithoutABump(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := newCluster(t, 1)
		c.RestoreSnapshot(saveStore(t))
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); !errors.Is(err, muster.ErrConfig) {
			t.Errorf("ForceNew returns %v", err)
		}
	})
}

func TestRecoveryThatMayLoseWritesNeedsABump(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := newCluster(t, 3)
		c.Start()
		c.Ready(t.Context())
		c.Crash("n1")
		seen := put(t, c)
		c.Crash()
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); !errors.Is(err, muster.ErrConfig) ||
			!strings.Contains(err.Error(), "kv.EncodeBump") {
			t.Fatalf("ForceNew: %v", err)
		}
		bump, _ := kv.EncodeBump(1000)
		if _, err := muster.Recover(c.Dir("n1"), muster.RecoverOptions{Command: bump}); err != nil {
			t.Fatal(err)
		}
		c.Start("n1")
		if next := put(t, c); next <= seen {
			t.Errorf("revision %d follows %d", next, seen)
		}
		c.Crash()
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); err != nil {
			t.Errorf("the only member has all writes, but ForceNew returns %v", err)
		}
	})
}
