package compare

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
)

// ErrWrong is returned by a member that refuses to serve or copy its data, because the data differs from the majority's.
var ErrWrong error = wording.Error("this member's state differs from that of the majority: " +
	"use another member, and replace this one as `muster why` describes")

// Guard keeps a member whose data differs from the majority's (a "wrong" member) from spreading that data. New and
// lagging members copy the leader, so a wrong leader could corrupt a majority. A wrong member therefore gives up
// leadership, and the node calls [Guard.Check] before it returns a result, confirms a read, or copies its state.
type Guard struct {
	marks   atomic.Pointer[marks]
	changed chan struct{}
}

// marks holds the arguments of the last call of [Guard.SetWrong].
type marks struct {
	wrong    []cluster.NodeID
	evidence Evidence
}

// Evidence says how a difference was found. A wrong member saves it, so that the same comparison can clear the mark
// after a restart.
type Evidence struct {
	Index uint64 // the log index at which the hashes of a program's state machine last differed

	// Keys and State say which of the server's two comparisons have found this member wrong.
	Keys, State bool
}

// NewGuard returns a Guard in which no member is marked as having wrong data.
func NewGuard() *Guard {
	g := &Guard{changed: make(chan struct{}, 1)}
	g.marks.Store(new(marks))
	return g
}

// SetWrong replaces the list of members whose data is known to differ from the majority's.
func (g *Guard) SetWrong(ids []cluster.NodeID, e Evidence) {
	if old := g.marks.Swap(&marks{slices.Clone(ids), e}); !slices.Equal(old.wrong, ids) {
		wait.Notify(g.changed)
	}
}

// Evidence reports whether this member, whose ID is self, is wrong. If so, it returns the evidence passed to SetWrong.
func (g *Guard) Evidence(self cluster.NodeID) (e Evidence, wrong bool) {
	if m := g.marks.Load(); slices.Contains(m.wrong, self) {
		return m.evidence, true
	}
	return Evidence{}, false
}

// IsWrong reports whether a member's data is known to differ from the majority's.
func (g *Guard) IsWrong(id cluster.NodeID) bool { return slices.Contains(g.marks.Load().wrong, id) }

// Check returns ErrWrong if the data of this member, whose ID is self, is known to differ from the majority's.
func (g *Guard) Check(self cluster.NodeID) error {
	if g.IsWrong(self) {
		return ErrWrong
	}
	return nil
}

// Node has the methods of a node that a Guard uses.
type Node interface {
	Status() *cluster.Status
	Transfer(ctx context.Context, to cluster.NodeID) error
}

// Run transfers leadership away whenever this node leads with data that differs from the majority's, until ctx ends.
// It calls save after each change of the wrong members, and repeatedly while this member is wrong.
func (g *Guard) Run(ctx context.Context, node Node, electionTimeout time.Duration, log *slog.Logger, save func()) {
	for attempt := 0; ; attempt++ {
		save()
		var again <-chan time.Time
		if st := node.Status(); g.Check(st.Self.ID) != nil {
			if to := g.successors(st); st.Leader == st.Self.ID && len(to) > 0 {
				transfer, cancel := context.WithTimeout(ctx, 2*electionTimeout)
				if node.Transfer(transfer, to[attempt%len(to)]) == nil {
					log.Warn("this member has transferred leadership, because its data differs from that of the others")
				}
				cancel()
			}
			again = time.After(electionTimeout / 4) // a wrong member can still win an election
		}
		select {
		case <-again:
		case <-g.changed:
		case <-ctx.Done():
			return
		}
	}
}

// successors returns the healthy voters to which a leader with wrong data may transfer leadership. It leaves out all
// members with wrong data, because two of them could otherwise pass leadership back and forth.
func (g *Guard) successors(st *cluster.Status) (ids []cluster.NodeID) {
	for _, m := range st.Members {
		if m.Role == cluster.Voter && m.NodeRole.MayLead() && m.Active && m.DiskStalled == 0 && m.ApplyStalled == 0 {
			ids = append(ids, m.ID)
		}
	}
	return without(ids, g.marks.Load().wrong)
}
