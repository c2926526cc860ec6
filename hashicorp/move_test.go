package hashicorp_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/internal/testkit/eventually"
)

type logStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// opener opens the store of the member with the directory dir.
type opener func(t *testing.T, dir string) logStore

func openBolt(t *testing.T, dir string) logStore {
	s, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, "raft.db"), NoSync: true})
	check(t, err)
	return s
}

func openWAL(t *testing.T, dir string) logStore {
	dir = filepath.Join(dir, "wal")
	check(t, os.MkdirAll(dir, 0o700))
	meta := new(metadb.BoltMetaDB)
	s, err := wal.Open(dir, wal.WithSegmentSize(4096), wal.WithMetaStore(meta))
	check(t, err)
	return walStore{s, meta}
}

// walStore also closes the database of a WAL, which WAL.Close leaves open and locked.
type walStore struct {
	*wal.WAL
	meta io.Closer
}

func (s walStore) Close() error {
	synctest.Wait() // for the start of a new segment
	return errors.Join(s.WAL.Close(), s.meta.Close())
}

func openSnapshots(t *testing.T, dir string) raft.SnapshotStore {
	s, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	check(t, err)
	return s
}

// withEachStore runs test in virtual time, with raft-boltdb and with raft-wal.
func withEachStore(t *testing.T, test func(*testing.T, opener)) {
	for name, open := range map[string]opener{"boltdb": openBolt, "wal": openWAL} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, open) }) })
	}
}

// voters returns a configuration with the servers n1, n2 and so on.
func voters(n int) (c raft.Configuration) {
	for i := range n {
		id := fmt.Sprint("n", i+1)
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return c
}

// oldNode is a running member of a hashicorp/raft cluster.
type oldNode struct {
	*raft.Raft
	source    hashicorp.Source
	fsm       *kv
	store     logStore
	transport *raft.InmemTransport
}

type oldCluster []*oldNode

// startOld starts three members, from a backup of muster unless that is nil.
func startOld(t *testing.T, open opener, backup []byte) (c oldCluster) {
	for _, s := range voters(3).Servers {
		n := &oldNode{source: hashicorp.Source{ID: s.ID, Dir: t.TempDir()}, fsm: new(kv)}
		n.store = open(t, n.source.Dir)
		_, n.transport = raft.NewInmemTransport(s.Address)
		for _, other := range c {
			n.transport.Connect(other.transport.LocalAddr(), other.transport)
			other.transport.Connect(s.Address, n.transport)
		}
		cfg, snapshots := raft.DefaultConfig(), openSnapshots(t, n.source.Dir)
		cfg.LocalID, cfg.LogOutput, cfg.TrailingLogs = s.ID, io.Discard, 10
		if backup == nil {
			check(t, raft.BootstrapCluster(cfg, n.store, n.store, snapshots, n.transport, voters(3)))
		} else {
			opt := hashicorp.ExportOptions{LogStore: n.store, StableStore: n.store, SnapshotStore: snapshots}
			export := func(backup []byte, want error) {
				t.Helper()
				if err := hashicorp.Export(t.Context(), bytes.NewReader(backup), opt); !errors.Is(err, want) {
					t.Fatalf("Export: got %v, want %v", err, want)
				}
			}
			export(backup, muster.ErrConfig)
			opt.Configuration = voters(3)
			export(backup[:len(backup)-1], muster.ErrBadBackup)
			export(backup, nil)
			export(backup, raft.ErrCantBootstrap)
		}
		var err error
		n.Raft, err = raft.NewRaft(cfg, n.fsm, n.store, n.store, snapshots, unpipelined{n.transport})
		check(t, err)
		t.Cleanup(n.stop)
		c = append(c, n)
	}
	return c
}

// unpipelined is a transport without pipelines. Those of InmemTransport hold a mutex while they wait for a timeout,
// which stops virtual time.
type unpipelined struct{ *raft.InmemTransport }

func (unpipelined) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (n *oldNode) stop() {
	n.Shutdown().Error()
	n.store.Close()
}

func (c oldCluster) leader(t *testing.T) (leader *oldNode) {
	eventually.True(t, "hashicorp/raft has a leader", func() bool {
		for _, leader = range c {
			if leader.Barrier(0).Error() == nil {
				return true
			}
		}
		return false
	})
	return leader
}

func (c oldCluster) isolate(n *oldNode) {
	n.transport.DisconnectAll()
	for _, other := range c {
		other.transport.Disconnect(n.transport.LocalAddr())
	}
}

func (c oldCluster) stop() (sources []hashicorp.Source) {
	for _, n := range c {
		n.stop()
		sources = append(sources, n.source)
	}
	return sources
}

// fingerprint describes the content and the modification time of each file and directory of the sources.
func fingerprint(t *testing.T, sources []hashicorp.Source) (s string) {
	for _, source := range sources {
		check(t, filepath.Walk(source.Dir, func(path string, info fs.FileInfo, err error) error {
			b, _ := os.ReadFile(path)
			s += fmt.Sprintln(path, info.ModTime(), crc32.ChecksumIEEE(b))
			return err
		}))
	}
	return s
}

// TestMoveAndReturn moves a cluster to muster, back to hashicorp/raft, and to muster again, with writes at each stage.
// Each hashicorp/raft cluster ends with two deposed leaders that have uncommitted entries.
func TestMoveAndReturn(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		ctx, acknowledged := t.Context(), map[string]version{}
		write := func(apply func(command string) uint64) {
			var mu sync.Mutex
			var writers sync.WaitGroup
			first := len(acknowledged)
			for i := range 100 {
				writers.Go(func() {
					key, value := fmt.Sprint("key", first+i), fmt.Sprint("value", i)
					index := apply(key + "=" + value)
					mu.Lock()
					defer mu.Unlock()
					acknowledged[key] = version{value, index}
				})
			}
			writers.Wait()
		}
		wantAll := func(f *kv) {
			t.Helper()
			if got := f.pairs(t); !maps.Equal(got, acknowledged) {
				t.Fatalf("the %d keys differ from the %d acknowledged ones", len(got), len(acknowledged))
			}
		}
		var backup bytes.Buffer
		for fsm, importers := range map[string][]string{"FSM": {"n1", "n2", "n3"}, "BatchingFSM": {"n2"}} {
			old := startOld(t, open, backup.Bytes())
			for range 2 {
				leader := old.leader(t)
				applyOld := func(command string) uint64 {
					f := leader.Apply([]byte(command), 0)
					if err := f.Error(); err != nil {
						t.Error(err)
					}
					return f.Index()
				}
				write(applyOld)
				time.Sleep(time.Second)
				check(t, leader.Snapshot().Error())
				write(applyOld)
				wantAll(leader.fsm)
				old.isolate(leader)
				if err := leader.Apply([]byte("uncommitted=1"), 0).Error(); !errors.Is(err, raft.ErrLeadershipLost) {
					t.Fatalf("Apply on an isolated leader: %v", err)
				}
			}
			sources := old.stop()
			before := fingerprint(t, sources)

			c := newCluster(t, 3, fsms[fsm], nil)
			var imported hashicorp.Imported
			var err error
			for _, name := range importers {
				imported, err = hashicorp.Import(ctx, c.Dir(name), hashicorp.ImportOptions{Name: name, Sources: sources})
				if err != nil || imported.Commands != 100 || imported.Dropped != 1 || imported.Damage != nil {
					t.Fatalf("Import = %+v, %v", imported, err)
				}
				if fingerprint(t, sources) != before {
					t.Fatal("Import changed its sources")
				}
				sources = append(sources[1:], sources[0])
				before = fingerprint(t, sources)
			}
			c.Start()
			c.Ready(ctx)
			first := apply(t, c.Member("n3"), fsm+"=first")
			if first.Index != imported.Index+1 || first.Term <= imported.Term {
				t.Errorf("%+v follows %+v", first, imported)
			}
			acknowledged[fsm] = version{"first", first.Index}
			write(func(command string) uint64 { return apply(t, c.Member("n1"), command).Index })
			c.Restart()
			c.Ready(ctx)
			c.Agree(ctx)
			for _, name := range c.Running() {
				wantAll(kvOf(c.Member(name).Machine))
			}
			backup.Reset()
			_, err = c.Member("n1").Backup(ctx, &backup)
			check(t, err)
			c.Crash()
		}
	})
}
