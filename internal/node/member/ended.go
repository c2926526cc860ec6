package member

import (
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Errors that end a node for good. They are recorded in its data directory, which can't be
// used again.
var (
	// ErrRemoved means that the node was removed from its cluster.
	ErrRemoved = errors.New("this node was removed from the cluster")

	// ErrRolledBack means that the node's disk is a copy or was rolled back: other members remember something the node
	// did, but the disk has no record of it.
	ErrRolledBack = errors.New("this disk is a copy, or was put back to an older state")

	// ErrOldGeneration means that an operator has recovered the cluster from a lost quorum without this node.
	ErrOldGeneration = errors.New("the cluster was re-formed without this node")
)

// ended returns the error with which the node has stopped permanently, or nil. name is the node's name.
func (s *State) ended(name string) error {
	switch {
	case s.Stage == wire.Removed && s.WitnessToken != "":
		return fmt.Errorf("%w (at index %d of cluster %s): to come back, %s",
			ErrRemoved, s.Tombstone, s.ClusterID, diagnose.Fix(wire.RefusedWitness, name))
	case s.Stage == wire.Removed:
		return fmt.Errorf("%w (at index %d of cluster %s): its data directory can't be used again; "+
			"start with an empty one to join as a new member",
			ErrRemoved, s.Tombstone, s.ClusterID)
	case s.RolledBack != "":
		return fmt.Errorf("%w: %s", ErrRolledBack, s.errorText(s.RolledBack, wire.RefusedRolledBack, name))
	case s.Rejoins:
		return fmt.Errorf("the cluster was re-formed from a member that has all of this node's data; %w", datadir.ErrNeedsRepair)
	case s.Outdated != "":
		return fmt.Errorf("%w: %s", ErrOldGeneration, s.errorText(s.Outdated, wire.RefusedOldGeneration, name))
	}
	return nil
}

// errorText returns the saved reason why a node stopped permanently (State.RolledBack or State.Outdated). It
// regenerates the operator advice at the end, so that the advice fits the program that is now running.
func (s *State) errorText(stored string, code wire.RefusalCode, name string) string {
	advice := "; " + string(diagnose.Fix(code, name))
	// Find the saved advice by its first words, which are the same in all programs and releases.
	const firstWords = 30
	if cause, _, ok := strings.Cut(stored, advice[:firstWords]); ok {
		return cause + "; " + string(diagnose.FixFor(code, name, s.WitnessToken))
	}
	return stored
}

// RolledBackCause returns State.RolledBack without the advice at its end.
func RolledBackCause(stored string) string {
	cause, _, _ := strings.Cut(stored, "; ")
	return cause
}

// Refused handles another member's refusal of a connection from this node. Some
// refusals, such as for a removed member, stop this node permanently, even if it has
// not finished joining.
func (m *Member) Refused(r *wire.Refusal) {
	mine := m.state.ClusterID
	if r.Code == wire.RefusedClusterID && r.From.Incarnation != m.cfg.Self.Incarnation {
		m.others.record(r.From, r.Member)
	}
	if r.Code == wire.RefusedCluster && r.From.Incarnation != m.cfg.Self.Incarnation {
		m.nameRefused(r)
	}
	// The remaining refusals can stop this node permanently, so accept them only from other members of this cluster.
	if r.From.Incarnation == m.cfg.Self.Incarnation || r.Member.IsZero() || !mine.IsZero() && r.Member != mine {
		return // not from another member of this cluster
	}
	says := fmt.Sprintf("%s at %s says: %s", r.From.Name, r.From.PeerAddr, r.Reason)
	switch {
	case r.Code == wire.RefusedDiverged && m.InCluster():
		m.divergence.exchangeHellos(r.From.NodeID, r.From.PeerAddr)
	case r.Code == wire.RefusedRemoved && m.divergence.isKept(): // ignore a removal by members that have lost data
	case r.Code == wire.RefusedRemoved:
		m.state.ClusterID = r.Member
		m.Left(r.Index)
	case r.Code == wire.RefusedGenerationConflict && m.InCluster():
		m.reform.recordConflict(r.From)
	case r.Code == wire.RefusedRolledBack:
		m.endRolledBack(says)
	case r.Code == wire.RefusedOldGeneration && m.InCluster():
		m.endOutdated(wire.Successor{Generation: r.Generation, ReformedBy: r.ReformedBy, Kept: r.Kept}, says)
	}
}

// Left records that this node was removed at the given index, and stops the node. If the disk is full, the removal goes
// unrecorded, but the other members will still refuse the node if it restarts.
func (m *Member) Left(index uint64) {
	if m.state.Stage == wire.Removed {
		return
	}
	next := m.state
	next.Stage, next.Tombstone = wire.Removed, index
	// Persist the removal before stopping. Otherwise the node could restart as a member when no peer is up to refuse
	// it.
	err := m.disk.State.SaveFinalState(next)
	if err != nil && !fsys.IsFull(err) {
		m.fail(err)
		return
	}
	if err != nil {
		m.runtime.Warn("the disk is full: the removal of this node is not recorded in its data directory", err)
	}
	m.state = next
	m.fail(fmt.Errorf("%w at index %d", ErrRemoved, index))
}

// endRolledBack records on disk that this node's disk was rolled back or copied, and
// stops the node permanently. Without the record, restarts could raise the node's
// start counter (its epoch) until peers accept the node again. If the disk is full,
// endRolledBack waits for space, because the only other evidence may be in the
// leader's memory.
func (m *Member) endRolledBack(reason string) {
	next := m.state
	next.RolledBack = reason + "; " + string(diagnose.Fix(wire.RefusedRolledBack, m.cfg.Self.Name))
	m.saveAndEnd(next)
}

func (m *Member) saveAndEnd(next State) {
	if !m.failed && m.save(next) {
		m.fail(next.ended(m.cfg.Self.Name))
	}
}
