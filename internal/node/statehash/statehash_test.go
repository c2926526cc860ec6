package statehash

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/statemachine"
)

// leader is the node and the state machine of member 1, which leads three voters and has committed index 7.
type leader struct {
	statemachine.Machine
	Captures
	sum      uint64
	proposed chan struct{}
}

func (l *leader) Hash() (uint64, error)     { return l.sum, nil }
func (l *leader) ProposeHashPoint()         { l.proposed <- struct{}{} }
func (*leader) Term(uint64) (uint64, error) { return 1, nil }
func (*leader) SendHash(wire.StateHash)     {}
func (*leader) Busy() bool                  { return false }
func (*leader) Wait()                       {}

func (*leader) Status() cluster.Status {
	st := cluster.Status{Leader: 1, Committed: 7}
	for i := 1; i <= 3; i++ {
		m := cluster.Member{ID: cluster.NodeID(i), Name: fmt.Sprint("n", i), Role: cluster.Voter}
		st.Members = append(st.Members, cluster.MemberStatus{Member: m})
	}
	return st
}

func start(dir *datadir.Dir) (*Hashes, *leader) {
	l := &leader{proposed: make(chan struct{}, 100)}
	return New(Config{
		Self: 1, Interval: time.Second, Machine: l, Node: l, Captures: l,
		Guard: compare.NewGuard(), Dir: dir, Log: slog.New(slog.DiscardHandler),
	}), l
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// runRound has member 1 hash its state, and the next members send these sums.
func runRound(t *testing.T, h *Hashes, index uint64, others ...uint64) {
	t.Helper()
	must(t, h.AtHashPoint(index))
	for i, sum := range others {
		h.Receive(cluster.NodeID(i+2), nil, wire.StateHash{Index: index, Sum: sum})
	}
}

func TestGuardLearnsOfAVerdictAtOnce(t *testing.T) {
	h, _ := start(nil)
	runRound(t, h, 7, 1, 1)
	if h.cfg.Guard.Check(1) == nil {
		t.Error("the outvoted member is not wrong")
	}
	runRound(t, h, 8, 0, 0)
	must(t, h.cfg.Guard.Check(1))
}

func TestRoundWaitsForASlowMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _ := start(nil)
		runRound(t, h, 7, 1)
		if why := h.WhyMembersDiffer(); why != nil {
			t.Errorf("before n3 could respond: %v", why)
		}
		time.Sleep(member.CallTimeout)
		if why := h.WhyMembersDiffer(); len(why) != 1 || !strings.Contains(why[0].Text, "n3 did not take part") {
			t.Errorf("after the timeout: %v", why)
		}
	})
}

func TestResponseHasOnlyAComparableHash(t *testing.T) {
	h, l := start(nil)
	l.sum = 5
	runRound(t, h, 7)
	for _, c := range []struct {
		index    uint64
		features cluster.Features
		want     wire.StateHash
	}{
		{7, nil, wire.StateHash{Index: 7, Sum: 5}},
		{7, cluster.Features{"new"}, wire.StateHash{}},
		{8, nil, wire.StateHash{}},
	} {
		if got := h.Receive(2, c.features, wire.StateHash{Index: c.index}); got != c.want {
			t.Errorf("%+v: the response is %+v", c, got)
		}
	}
}

func TestIdleLeaderRepeatsOnlyAnIncompleteRound(t *testing.T) {
	for responses, want := range map[int]int{1: idleRounds, 2: 1} {
		synctest.Test(t, func(t *testing.T) {
			h, l := start(nil)
			runRound(t, h, 7, make([]uint64, responses)...)
			go h.Run(t.Context())
			time.Sleep(idleRounds*time.Second + time.Millisecond)
			if got := len(l.proposed); got != want {
				t.Errorf("after %d responses: %d rounds, want %d", responses, got, want)
			}
		})
	}
}

func TestReplayMustReproduceAnAgreedHash(t *testing.T) {
	for name, c := range map[string]struct {
		others          []uint64
		replayed        uint64
		stops, reported bool
	}{
		"same state":                 {others: []uint64{0}},
		"other state":                {others: []uint64{0}, replayed: 1, stops: true},
		"other state, never matched": {replayed: 1, reported: true},
	} {
		dir, err := datadir.Open(t.TempDir(), datadir.Options{Name: "n1"})
		must(t, err)
		applier, begin := &member.Applier{}, member.ApplyJob{Begin: &member.Start{}}
		h, _ := start(dir)
		must(t, h.CheckReplay(applier, begin))
		runRound(t, h, 7, c.others...)
		must(t, h.Close())

		h, l := start(dir)
		l.sum = c.replayed
		must(t, h.CheckReplay(applier, begin))
		if applier.CheckAt != 7 {
			t.Fatalf("%s: the replay is checked at index %d, want 7", name, applier.CheckAt)
		}
		err = h.compareSaved()
		if why := h.WhyReplayDiffers(); errors.Is(err, ErrReplayDiffers) != c.stops || (why != nil) != c.reported {
			t.Errorf("%s: error %v, reasons %v", name, err, why)
		}
		must(t, dir.Close())
	}
}
