package recovery

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// baseFor returns the newest stored membership whose index is at most the given one.
func (r *Remains) baseFor(index uint64) (base snapshot.Meta, ok bool) {
	consider := func(m snapshot.Meta) {
		if m.Index <= index && m.Index > base.Index && len(m.Membership.Members) > 0 {
			base, ok = m, true
		}
	}
	for _, s := range r.Snapshots {
		if s.Snapshot != nil {
			consider(s.Snapshot.Meta)
		}
	}
	if m := r.record.Membership; m != nil && (r.StateErr != nil || m.Membership.ID == r.State.ClusterID) {
		consider(*m)
	}
	if r.State.Founded && r.State.Backup == "" { // a restored cluster doesn't begin at the genesis index
		if m, err := member.GenesisMeta(r.State.Genesis, r.State.ClusterID); err == nil {
			consider(m)
		}
	}
	return base, ok
}

// MetaAt returns the metadata that a snapshot at index would have. If a lost entry may have changed the membership,
// exact is false, and meta is either zero or the metadata just before that entry.
func (r *Remains) MetaAt(index uint64) (meta snapshot.Meta, exact bool, err error) {
	base, ok := r.baseFor(index)
	// Stop before the first entry whose type is unknown. It may have changed the voters.
	last := min(index, r.Log.Reach(base.Index, raftlog.DataLost))
	if !ok || last == base.Index {
		return base, ok && last == index, nil
	}
	// Replay needs the ID of a member. Any will do, because the result is the same for all.
	out, err := replica.Replay(cluster.Member{ID: base.Membership.Members[0].ID}, logPart{r.Log, base, last}, &raftpb.Snapshot{
		Data:     replica.EncodeMembership(base.Membership),
		Metadata: &raftpb.SnapshotMetadata{Index: &base.Index, Term: &base.Term, ConfState: base.ConfState},
	})
	meta = snapshot.Meta{Index: last, Term: r.Log.Term(last), ConfState: out.ConfState, Membership: out.Membership}
	return meta, err == nil && last == index, err
}

// replayAll computes the membership at the end of the readable log, and sets r.Membership, r.Joint and r.Exact.
func (r *Remains) replayAll() error {
	meta, exact, err := r.MetaAt(r.Last)
	r.Membership, r.Joint, r.Exact = meta.Membership, len(meta.ConfState.GetVotersOutgoing()) > 0, exact
	return err
}

// logPart implements [replica.Log] for the entries in (base.Index, last].
type logPart struct {
	log  *raftlog.Remains
	base snapshot.Meta
	last uint64
}

func (p logPart) HardState() *raftpb.HardState { return nil }
func (p logPart) FirstIndex() uint64           { return p.base.Index + 1 }
func (p logPart) LastIndex() uint64            { return p.last }

func (p logPart) Entries(lo, hi, _ uint64) ([]*raftpb.Entry, error) { return p.log.Entries(lo, hi) }

func (p logPart) Term(i uint64) (uint64, error) {
	switch {
	case i < p.base.Index:
		return 0, raft.ErrCompacted
	case i == p.base.Index:
		return p.base.Term, nil
	case i > p.last:
		return 0, raft.ErrUnavailable
	}
	return p.log.Term(i), nil
}
