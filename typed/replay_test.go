package typed_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// shelf is the state of a program that counts items. Version 1 uses int32.
type shelf[N int32 | int64 | float64] struct {
	Items map[string]N
	Total N
}

func (s *shelf[N]) add(item string) int {
	s.Items[item]++
	s.Total++
	return int(s.Items[item])
}

// The states of version 2.
type (
	clonedShelf shelf[int32]
	hashedShelf shelf[int32]
	longerShelf struct {
		Last  string
		Items map[string]int32
		Total int32
	}
	shelfWith[T any] struct {
		Items map[string]int32
		Total T `json:",omitzero"`
	}
	renamedShelf struct {
		Items map[string]int32
		Sum   int32 `json:"Total"`
	}
	migratedShelf struct{ Counts map[string]int32 }
)

func (s *clonedShelf) Clone() *clonedShelf { return &clonedShelf{maps.Clone(s.Items), s.Total} }
func (s *hashedShelf) Hash() uint64        { return uint64(s.Total) + 7 }

func countItem(items map[string]int32, item string) int {
	items[item]++
	return int(items[item])
}

// shelfReplica is a replica with any of these states.
type shelfReplica struct {
	machine statemachine.Machine
	attach  func(*muster.Node)
	submit  func(item string)
}

type shelfProgram func(t *testing.T, version int) shelfReplica

func newShelfProgram[S any](migration *typed.Migration, add func(*S, string) int) shelfProgram {
	return func(t *testing.T, version int) shelfReplica {
		apply := func(s *S, item string, _ typed.Info) (int, error) { return add(s, item), nil }
		r, err := typed.New(apply, &typed.Options{AppVersion: version, Migration: migration})
		if err != nil {
			t.Fatal(err)
		}
		return shelfReplica{r.Machine(), r.Attach, func(item string) {
			if _, err := r.Submit(t.Context(), item); err != nil {
				t.Fatal(err)
			}
		}}
	}
}

func TestUpgradeStopsOnlyIfOldCommandsReplayDifferently(t *testing.T) {
	migration := typed.Migrate(1, func(old *shelf[int32], s *migratedShelf) error { s.Counts = old.Items; return nil })
	for name, c := range map[string]struct {
		differs string
		next    shelfProgram
	}{
		"unchanged": {"", newShelfProgram(nil, (*shelf[int32]).add)},
		"widened":   {"", newShelfProgram(nil, (*shelf[int64]).add)},
		"float":     {"", newShelfProgram(nil, (*shelf[float64]).add)},
		"Clone":     {"", newShelfProgram(nil, func(s *clonedShelf, x string) int { return (*shelf[int32])(s).add(x) })},
		"Hash":      {"", newShelfProgram(nil, func(s *hashedShelf, x string) int { return (*shelf[int32])(s).add(x) })},
		"new field": {"", newShelfProgram(nil, func(s *longerShelf, x string) int { s.Total++; return countItem(s.Items, x) })},
		"renamed":   {"", newShelfProgram(nil, func(s *renamedShelf, x string) int { s.Sum++; return countItem(s.Items, x) })},
		"dropped":   {"", newShelfProgram(nil, func(s *shelfWith[typed.Dropped], x string) int { return countItem(s.Items, x) })},
		"migration": {"", newShelfProgram(migration, func(s *migratedShelf, x string) int { return countItem(s.Counts, x) })},
		"pointer": {"", newShelfProgram(nil, func(s *shelfWith[*int32], x string) int {
			if s.Total == nil {
				s.Total = new(int32)
			}
			*s.Total++
			return countItem(s.Items, x)
		})},
		"other state":  {"state.total", newShelfProgram(nil, func(s *shelf[int64], x string) int { s.Total++; return s.add(x) })},
		"other result": {"results after", newShelfProgram(nil, func(s *shelf[int32], x string) int { return -s.add(x) })},
		"filled field": {"state.last", newShelfProgram(nil, func(s *longerShelf, x string) int {
			s.Total, s.Last = s.Total+1, x
			return countItem(s.Items, x)
		})},
		"migration and other result": {"results after", newShelfProgram(migration, func(s *migratedShelf, x string) int {
			s.Counts[x]++
			return countItem(s.Counts, x)
		})},
	} {
		for _, snapshot := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, snapshot %t", name, snapshot), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { upgradeShelf(t, c.next, snapshot, c.differs) })
			})
		}
	}
}

// upgradeShelf upgrades one of three members. Its replay must differ in the named part, or in none if that is empty.
func upgradeShelf(t *testing.T, next shelfProgram, snapshot bool, differs string) {
	first := newShelfProgram(nil, (*shelf[int32]).add)
	ctx, program, version, replicas := t.Context(), first, 1, map[string]shelfReplica{}
	c := mustertest.New(t, mustertest.Options{
		Config: func(_ string, cfg *muster.Config) { cfg.AppVersion = version },
		Machine: func(name string) statemachine.Machine {
			replicas[name] = program(t, version)
			return replicas[name].machine
		},
		Start: func(m *mustertest.Member) func() { replicas[m.Name].attach(m.Node); return nil },
	})
	c.Start()
	name := c.Leader(ctx).Name
	replicas[name].submit("tea")
	if snapshot {
		if err := c.Member(name).TakeSnapshot(ctx); err != nil {
			t.Fatal(err)
		}
	}
	replicas[name].submit("tea")
	replicas[name].submit("rice")
	want := func(err error) {
		if t.Helper(); (err == nil) != (differs == "") || !strings.Contains(strings.ToLower(fmt.Sprint(err)), differs) {
			t.Fatalf("got %v, want a difference in %q", err, differs)
		}
	}
	path := filepath.Join(t.TempDir(), "log.json")
	c.SaveLog(ctx, path)
	want(mustertest.ReplayLog(t, path, next(t, 2).machine))

	program, version = next, 2
	for range 2 { // the members have not compared their states yet, so there is only the hash from the stop
		c.Restart(name)
		m := c.Member(name)
		if errors.Is(m.Ready(ctx), muster.ErrStopped) {
			<-m.Done()
		}
		want(m.Err())
	}
	program, version = first, 1
	c.Restart(name)
	replicas[name].submit("tea")
	c.Agree(ctx)
	if why := c.Describe(); strings.Contains(why, "replay_differs") {
		t.Errorf("after the rollback: %s", why)
	}
}

func TestReplayLogFindsAMigrationThatLosesData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newShelfProgram(nil, (*shelf[int32]).add)(t, 0)
		c := mustertest.New(t, mustertest.Options{
			Founders: 1,
			Machine:  func(string) statemachine.Machine { return r.machine },
			Start:    func(m *mustertest.Member) func() { r.attach(m.Node); return nil },
		})
		c.Start()
		r.submit("tea")
		path := filepath.Join(t.TempDir(), "log.json")
		c.SaveLog(t.Context(), path)
		forget := typed.Migrate(0, func(*shelf[int32], *migratedShelf) error { return nil })
		next := newShelfProgram(forget, func(s *migratedShelf, x string) int { return countItem(s.Counts, x) })
		if err := mustertest.ReplayLog(t, path, next(t, 1).machine); !strings.Contains(fmt.Sprint(err), "state.Counts") {
			t.Errorf("got %v", err)
		}
	})
}
