package recovery

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
)

// This package doesn't repair a damaged directory, because that may need the state machine. ForceNew only records that
// the cluster is to be re-formed. When the member next starts, it repairs the damage from its own files, and then
// writes the log entry that re-forms the cluster.

// readRemains fills p with what can be read of a damaged data directory.
func (p *stopped) readRemains() error {
	r, err := ReadRemains(p.dir)
	if err != nil {
		return err
	}
	defer r.Close()
	id := p.dir.Identity()
	if self, ok := r.Self(); ok && id.Incarnation.IsZero() {
		id.Incarnation, id.Name = self.Incarnation, self.Name
	}
	// Give up unless the member's identity, state, membership and last log index are known. Guessing the last index is
	// unsafe: the entry that re-forms the cluster comes next, and could reuse an index that was already applied.
	if id.Incarnation.IsZero() || r.OpenEnd || !r.Exact || r.State.Stage == "" {
		return fmt.Errorf("%w; take another member's directory, or %s", p.cause, Advice(p.dir.Path()))
	}
	p.self = wire.Identity{Incarnation: id.Incarnation, NodeID: id.Incarnation.NodeID(), Name: id.Name}
	hard := r.HardState()
	p.held = member.Recovered{
		State: r.State, SnapshotIndex: member.GenesisIndex,
		Term: hard.GetTerm(), Commit: hard.GetCommit(), Last: r.Last, LastTerm: r.LastTerm(),
		Replayed: replica.Replayed{Membership: r.Membership, Joint: r.Joint},
		Doubt:    r.Log.Doubt(),
	}
	h := &p.held
	if len(r.Snapshots) > 0 {
		h.SnapshotIndex = r.Snapshots[0].Index
	}
	// If the last entry is damaged, use an earlier entry's term, which never overstates how up to date the log is.
	for i := r.Last; h.LastTerm == 0 && i > h.SnapshotIndex; i-- {
		h.LastTerm = r.Log.Term(i)
	}
	h.First = cmp.Or(r.Log.NextIntact(0), h.SnapshotIndex+1)
	p.damage, _, _ = strings.Cut(p.cause.Error(), "\n")
	p.stateErr = r.StateErr
	if lost := r.Log.Reach(h.SnapshotIndex, raftlog.Intact) + 1; lost <= r.Last {
		p.damage += fmt.Sprintf("; entry %d is in neither the log nor the snapshot, "+
			"so the member needs an intact state machine that has applied it", lost)
	}
	if reform := r.State.Reform; r.Reforming() {
		h.Replayed.Membership.Rejoin = reform.Rejoin
		h.Replayed.Membership.Policy, _ = r.Membership.Policy.Edited(reform.Policy)
		h.Replayed.Membership.Reform(reform.Only, reform.Generation, reform.Index)
		h.Replayed.Joint, h.Doubt = false, raftlog.Doubt{}
		h.Last, h.Commit, h.Term, h.LastTerm = reform.Index, reform.Index, reform.Term, reform.Term
	}
	return nil
}

// setDamagedStateAside records that the state file is damaged, and moves it to the folder "damaged". It does nothing if
// the file is intact.
func (p *stopped) setDamagedStateAside() error {
	if p.stateErr == nil {
		return nil
	}
	repairs, err := datadir.OpenDamageTracker(p.dir)
	if err != nil {
		return err
	}
	if err := repairs.Found(datadir.PartState, p.stateErr); err != nil {
		return err
	}
	return repairs.SetAside(datadir.PartState)
}
