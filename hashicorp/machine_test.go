package hashicorp_test

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

func TestContract(t *testing.T) {
	mustertest.TestMachine(t, mustertest.MachineTest{
		New: func() statemachine.Machine { return hashicorp.NewMachine(new(kv), nil) },
		Command: func(i int) []byte {
			return hashicorp.Encode(raft.Log{Data: fmt.Appendf(nil, "k=%d", i), AppendedAt: time.Unix(int64(i*7%50), 0)})
		},
		State: describe,
	})
}

func TestCommandsKeepTheirIndexTermAndTime(t *testing.T) {
	for name, fsm := range fsms {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, c := t.Context(), newCluster(t, 3, fsm, nil)
				var want []raft.Log
				write := func() { // concurrently, so that commands share entries
					c.Ready(ctx)
					time.Sleep(time.Second)
					term, members := c.Leader(ctx).Glance().Term, c.Running()
					want = append(want, make([]raft.Log, 300)...)
					var writers sync.WaitGroup
					for i := range 300 {
						writers.Go(func() {
							command, now := fmt.Sprint(len(want), "=", i), time.Now()
							r := apply(t, c.Member(members[i%len(members)]), command)
							want[r.Index-1] = raft.Log{Index: r.Index, Term: term, Data: []byte(command), AppendedAt: now}
						})
					}
					writers.Wait()
					c.Agree(ctx)
					m := c.Member("n1").Machine.(*hashicorp.Machine)
					kvOf(m).pairs(t)
					logs := kvOf(m).applied()
					if len(logs) != len(want) || m.AppliedIndex() != uint64(len(want)) {
						t.Fatalf("%d commands up to index %d, want %d", len(logs), m.AppliedIndex(), len(want))
					}
					for i, got := range logs {
						if w := want[i]; got.Index != w.Index || got.Term != w.Term || !bytes.Equal(got.Data, w.Data) ||
							got.AppendedAt.Sub(w.AppendedAt).Abs() > time.Second/2 {
							t.Fatalf("got %+v, want %+v", got, w)
						}
					}
				}
				c.Start()
				write()
				check(t, c.Member("n1").TakeSnapshot(ctx))
				write()
				c.Restart()
				write()
				c.Join(ctx, "n4")
				write()

				var backup bytes.Buffer
				_, err := c.Member("n2").Backup(ctx, &backup)
				check(t, err)
				c.Crash()
				c = newCluster(t, 3, fsm, nil)
				_, err = muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, &backup)
				check(t, err)
				c.Start()
				write()
			})
		})
	}
}

func TestFirstCommandHasATimeAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, fsms["FSM"], nil)
		c.Start()
		m := c.Leader(t.Context())
		c.Isolate(m.Name)
		time.Sleep(time.Minute)
		time.AfterFunc(10*time.Second, c.Heal)
		apply(t, m, "a=1")
		if at := kvOf(m.Machine).applied()[0].AppendedAt; time.Since(at) > time.Minute {
			t.Errorf("the command has the time %v", at)
		}
	})
}

func TestFSMMayKeepWhatItGets(t *testing.T) {
	now := time.Now()
	encoded := hashicorp.Encode(raft.Log{Data: []byte("a"), Extensions: []byte("x"), AppendedAt: now})
	truncated := string(encoded[:12])
	entries := []statemachine.Entry{
		{Index: 2, Term: 5, Command: encoded, Wanted: true},
		{Index: 2, Term: 5, Command: []byte("plain"), Wanted: true},
		{Index: 2, Term: 5, Command: []byte(truncated)},
		{Index: 3, Term: 2, Command: hashicorp.Encode(raft.Log{AppendedAt: now.Add(-time.Hour)})},
	}
	f := new(kv)
	results, err := hashicorp.NewMachine(f, nil).Apply(3, entries)
	check(t, err)
	if results[0] != (hashicorp.Result{Index: 1, Term: 5, Response: "a"}) || results[1] != "plain" {
		t.Errorf("results: %v", results)
	}
	for i, want := range []string{"a/x", "plain/", truncated + "/", "/"} {
		clear(entries[i].Command)
		if l := f.logs[i]; fmt.Sprintf("%s/%s", l.Data, l.Extensions) != want || l.Term != 5 || !l.AppendedAt.Equal(now) {
			t.Errorf("got %+v, want %q in term 5 at %v", l, want, now)
		}
	}
}

// faultyKV takes snapshots with a function until it is repaired.
type faultyKV struct {
	kv
	persist  persist // nil: Snapshot fails
	repaired atomic.Bool
}

func (f *faultyKV) Snapshot() (raft.FSMSnapshot, error) {
	switch {
	case f.repaired.Load():
		return f.kv.Snapshot()
	case f.persist == nil:
		return nil, errors.New("busy")
	}
	return f.persist, nil
}

func TestFailedSnapshotDoesNotStopTheNode(t *testing.T) {
	for name, p := range map[string]persist{
		"Snapshot": nil,
		"Persist":  func(raft.SnapshotSink) error { return errors.New("busy") },
		"Cancel":   func(s raft.SnapshotSink) error { s.Cancel(); return s.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &faultyKV{persist: p}
				c := newCluster(t, 1, func() raft.FSM { return f }, nil)
				c.Start()
				m := c.Leader(t.Context())
				apply(t, m, "a=1")
				if err := m.TakeSnapshot(t.Context()); !errors.Is(err, statemachine.ErrUnsavable) {
					t.Errorf("TakeSnapshot: %v", err)
				}
				apply(t, m, "a=2")
				f.repaired.Store(true)
				check(t, m.TakeSnapshot(t.Context()))
			})
		})
	}
}

func TestCancelAfterCloseKeepsTheSnapshot(t *testing.T) {
	f := &faultyKV{persist: func(s raft.SnapshotSink) error { defer s.Cancel(); return s.Close() }}
	check(t, hashicorp.NewMachine(f, nil).Checkpoint(t.TempDir()))
}

// durableKV is a kv that survives restarts, and skips the commands that it has applied before.
type durableKV struct{ kv }

func (f *durableKV) Apply(log *raft.Log) any {
	if logs := f.applied(); len(logs) > 0 && log.Index <= logs[len(logs)-1].Index {
		return nil
	}
	return f.kv.Apply(log)
}

func TestNoSnapshotRestoreOnStartSkipsOnlyKnownSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, f := t.Context(), new(durableKV)
		c := newCluster(t, 1, func() raft.FSM { return f }, &hashicorp.Options{NoSnapshotRestoreOnStart: true})
		want := func(restores, commands int) {
			t.Helper()
			apply(t, c.Leader(ctx), "a=1")
			if f.restores != restores || len(f.logs) != commands {
				t.Fatalf("%d restores and %d commands, want %d and %d", f.restores, len(f.logs), restores, commands)
			}
		}
		c.Start()
		want(0, 1)
		var backup bytes.Buffer
		_, err := c.Member("n1").Backup(ctx, &backup)
		check(t, err)
		want(0, 2)
		c.Restart()
		want(0, 3)

		c.Wipe("n1")
		_, err = muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, &backup)
		check(t, err)
		c.Start()
		want(1, 2)
		c.Restart()
		want(1, 3)
	})
}

// With the time of the command before the outage, a lease that the new command grants would have expired already.
func TestCommandThatWaitsForAQuorumHasACurrentTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, fsms["FSM"], nil)
		c.Start()
		c.Ready(t.Context())
		apply(t, c.Member("n1"), "a=1")
		c.Crash()
		time.Sleep(24 * time.Hour)
		c.Start("n1")
		m := c.Member("n1")
		var writer sync.WaitGroup
		writer.Go(func() { apply(t, m, "a=2") })
		time.Sleep(100 * time.Millisecond)
		c.Start()
		writer.Wait()
		if at := kvOf(m.Machine).applied()[1].AppendedAt; time.Since(at) > time.Minute {
			t.Errorf("the time of the command is %v old", time.Since(at))
		}
	})
}

// A witness starts with the same code as the other members. Its FSM gets no command.
func TestTwoMembersAndAWitness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := mustertest.New(t, mustertest.Options{
			Machine: func(string) statemachine.Machine { return hashicorp.NewMachine(new(kv), nil) },
			State:   describe,
			Config: func(name string, cfg *muster.Config) {
				if name == "n3" {
					cfg.Role = cluster.Witness
				}
			},
		})
		c.Start()
		for i, pair := range [][2]string{{"n1", "n2"}, {"n2", "n1"}} {
			lost, survivor := pair[0], pair[1]
			c.Ready(ctx)
			c.Crash(lost)
			time.Sleep(5 * time.Second)
			if r := apply(t, c.Member(survivor), "without="+lost); r.Index != uint64(i+1) {
				t.Errorf("the command without %s has the index %d, want %d", lost, r.Index, i+1)
			}
			c.Start(lost)
			c.Agree(ctx)
		}
		if logs := kvOf(c.Member("n3").Machine).applied(); len(logs) != 0 {
			t.Errorf("the witness's FSM got %d commands", len(logs))
		}
	})
}
