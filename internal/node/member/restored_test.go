package member

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

const restoredIndex = 9

// restoredDisk returns the disk of a restored node that has just saved that it has founded or
// joined a cluster of two.
func restoredDisk(t *testing.T, founded bool) *crashfs.FS {
	fs := crashfs.New()
	dir, err := datadir.Open("/d", datadir.Options{FS: fs, Name: selfName})
	must(t, err)
	own, other := dir.Identity().Incarnation, cluster.Incarnation{7: 1}
	self := wire.Identity{Incarnation: own, NodeID: own.NodeID(), Name: selfName}
	alone := wire.Genesis{Cluster: "test", Founders: []wire.Identity{self}}
	both := wire.Genesis{Cluster: "test", Founders: []wire.Identity{{Incarnation: other, NodeID: other.NodeID()}, self}}

	store, err := snapshot.Open(dir.SnapshotPath(), fs)
	must(t, err)
	draft, err := store.Draft()
	must(t, err)
	_, err = draft.Commit(snapshot.Meta{
		Index: restoredIndex, Term: GenesisTerm, Membership: alone.Membership(wire.GenesisID(alone.Encode())),
		ConfState: &raftpb.ConfState{Voters: []uint64{uint64(self.NodeID)}},
	})
	must(t, err)
	log, err := raftlog.Open(dir.LogPath(), raftlog.Options{FS: fs})
	must(t, err)
	must(t, BeginLog(log, restoredIndex, GenesisTerm, hardState(GenesisTerm, restoredIndex)))

	state := State{
		Durable:  formation.Durable{Stage: wire.InCluster, ClusterID: wire.GenesisID(both.Encode()), Backup: "monday"},
		Restored: &Restored{Genesis: alone.Encode()},
	}
	if founded {
		state.Founded, state.Genesis = true, both.Encode()
	} else {
		state.Hint = new(both.Membership(state.ClusterID))
	}
	must(t, errors.Join(dir.SaveState(state), log.Close(), dir.Close()))
	return fs
}

// Wherever the power fails, a restored node never continues as the only voter of its
// provisional cluster.
func TestFinishRestoreCrashAtEveryStep(t *testing.T) {
	depth.NoRace(t)
	for founded, last := range map[bool]uint64{true: restoredIndex, false: 0} {
		fs := restoredDisk(t, founded)
		var crashed []*crashfs.FS
		fs.SetHook(func(crashfs.Op) error {
			for mode := range crashfs.Modes {
				crashed = append(crashed, fs.Crash(crashfs.Mode(mode), uint64(len(crashed))))
			}
			return nil
		})
		_, err := bootStill(t, fs, 1<<20)
		must(t, err)
		for i, disk := range append(crashed, fs.Kill()) {
			s, err := bootStill(t, disk, 1<<20)
			must(t, err)
			s.ticks(25)
			if v := s.m.view; v.Status.Leader != 0 || len(v.Membership.Members) != 2 || s.m.disk.Log.LastIndex() != last ||
				s.m.state.Restored != nil {
				t.Fatalf("founded %t, crash %d: %+v", founded, i, v.Status)
			}
		}
	}
}
