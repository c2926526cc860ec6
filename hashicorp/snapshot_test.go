package hashicorp_test

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/statemachine"
)

// stubKV is a kv that relies on the log alone. That works with hashicorp/raft until it takes a snapshot.
type stubKV struct{ kv }

func writeNothing(raft.SnapshotSink) error { return nil }

func (*stubKV) Snapshot() (raft.FSMSnapshot, error) { return persist(writeNothing), nil }
func (*stubKV) Restore(io.ReadCloser) error         { return nil }

func TestStubSnapshotDoesNotReplaceTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), newCluster(t, 3, func() raft.FSM { return new(stubKV) }, nil)
		c.Start()
		apply(t, c.Leader(ctx), "a=1")
		c.Join(ctx, "n4")
		c.Restart()
		c.Ready(ctx)
		for _, name := range c.Running() {
			if got := kvOf(c.Member(name).Machine).pairs(t); len(got) != 1 {
				t.Errorf("%s has %v", name, got)
			}
		}
		if _, err := c.Leader(ctx).Backup(ctx, io.Discard); !errors.Is(err, statemachine.ErrUnsavable) {
			t.Errorf("Backup: %v", err)
		}
	})
}

// A node that has loaded the imported log joins late, and gets the same log from the leader.
func TestLateImportWithAStubSnapshot(t *testing.T) {
	sources := writeSources(t, openBolt, voters(1), "111")
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), newCluster(t, 3, func() raft.FSM { return new(stubKV) }, nil)
		for _, name := range []string{"n1", "n4"} {
			_, err := hashicorp.Import(ctx, c.Dir(name), hashicorp.ImportOptions{Name: name, Sources: sources})
			check(t, err)
		}
		c.Start("n1", "n2", "n3")
		apply(t, c.Leader(ctx), "a=1")
		if got := kvOf(c.Join(ctx, "n4").Machine).pairs(t); len(got) != 3 {
			t.Errorf("n4 has %v", got)
		}
		c.Agree(ctx)
	})
}

// changesKV is a kv that takes a snapshot only if it has changed since the last one.
type changesKV struct {
	kv
	changed bool
}

func (f *changesKV) Apply(log *raft.Log) any {
	f.changed = true
	return f.kv.Apply(log)
}

func (f *changesKV) Snapshot() (raft.FSMSnapshot, error) {
	if !f.changed {
		return nil, raft.ErrNothingNewToSnapshot
	}
	f.changed = false
	return f.kv.Snapshot()
}

func TestBackupOfAnUnchangedFSM(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsm := func() raft.FSM { return new(changesKV) }
		ctx, c := t.Context(), newCluster(t, 3, fsm, nil)
		c.Start()
		apply(t, c.Leader(ctx), "a=1")
		check(t, c.Leader(ctx).TakeSnapshot(ctx))
		c.Join(ctx, "n4")
		check(t, c.Leader(ctx).TakeSnapshot(ctx))
		c.Restart()
		c.Ready(ctx)
		var backup bytes.Buffer
		_, err := c.Member("n4").Backup(ctx, &backup)
		check(t, err)
		c.Crash()

		c = newCluster(t, 1, fsm, nil)
		_, err = muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, &backup)
		check(t, err)
		c.Start()
		m := c.Leader(ctx)
		apply(t, m, "b=2")
		if got := kvOf(m.Machine).pairs(t); len(got) != 2 {
			t.Errorf("got %v", got)
		}
		m.Machine.(*hashicorp.Machine).FSM().(*changesKV).changed = false
		if err := m.TakeSnapshot(ctx); !errors.Is(err, statemachine.ErrUnsavable) {
			t.Errorf("a snapshot that lacks a command was used again: %v", err)
		}
	})
}

// register is an FSM whose state and snapshot are its last command.
type register struct{ value []byte }

func (f *register) Apply(log *raft.Log) any { f.value = log.Data; return nil }

func (f *register) Snapshot() (raft.FSMSnapshot, error) {
	return persist(func(s raft.SnapshotSink) error { _, err := s.Write(f.value); return err }), nil
}

func (f *register) Restore(r io.ReadCloser) (err error) {
	f.value, err = io.ReadAll(r)
	return err
}

func TestEmptyStateIsNotTakenForAStub(t *testing.T) {
	var index uint64
	save := func(m *hashicorp.Machine, value string) (dir string) {
		t.Helper()
		index, dir = index+1, t.TempDir()
		_, err := m.Apply(index, []statemachine.Entry{{Index: index, Command: []byte(value)}})
		check(t, errors.Join(err, m.Checkpoint(dir)))
		return dir
	}
	save(hashicorp.NewMachine(new(register), &hashicorp.Options{AllowEmptySnapshots: true}), "")
	m := hashicorp.NewMachine(new(register), nil)
	check(t, m.Checkpoint(t.TempDir()))
	save(m, "a")
	restarted := hashicorp.NewMachine(new(register), nil)
	check(t, restarted.Restore(save(m, ""), 1))
	save(restarted, "")
}

// hashicorp/raft keeps trailing entries, so the log may still have everything that the snapshot of a stub lacks.
func TestImportPrefersTheLogToAnEmptySnapshot(t *testing.T) {
	for log, want := range map[string]uint64{"1111": 0, "..11": 3} {
		sources := writeSources(t, openBolt, voters(1), log)
		sink, err := openSnapshots(t, sources[0].Dir).Create(1, 3, 1, voters(1), 1, new(raft.InmemTransport))
		check(t, err)
		check(t, sink.Close())
		if want > 0 {
			wantRefusal(t, "the commands up to index 3 are missing", sources...)
			args := []string{"import", "-dir", t.TempDir(), "-allow-empty-snapshots", "n1=" + sources[0].Dir}
			check(t, hashicorp.Command(t.Context(), args, io.Discard))
		}
		got, err := hashicorp.Import(t.Context(), t.TempDir(), hashicorp.ImportOptions{Sources: sources, AllowEmptySnapshots: want > 0})
		if err != nil || got.SnapshotIndex != want || len(got.Damage) > 0 {
			t.Errorf("with the log %s: got %+v, %v, want the snapshot index %d", log, got, err, want)
		}
	}
}
