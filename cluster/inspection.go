package cluster

import (
	"cmp"
	"time"

	"github.com/musterhq/muster/internal/wording"
)

// Inspection describes the data directory of a stopped node. muster.Inspect returns it.
type Inspection struct {
	Dir         string      `json:"dir"`
	Name        string      `json:"name"`
	ID          NodeID      `json:"id"`
	Incarnation Incarnation `json:"incarnation"`
	Epoch       uint64      `json:"epoch"` // number of starts

	Cluster    string    `json:"cluster,omitempty"` // its name; "" if the node doesn't know one yet
	ClusterID  ClusterID `json:"cluster_id"`
	Generation uint64    `json:"generation"`
	ReformedBy NodeID    `json:"reformed_by,omitempty"` // the member that the last recovery has kept
	Stage      string    `json:"stage"`                 // blank, promised, accepted, member or removed

	// Restored is true if a restore has created the directory, and the node has not yet founded or
	// joined a cluster.
	Restored bool `json:"restored,omitempty"`
	// NodeRole is the role with which the node runs. The log of a witness has no data.
	NodeRole NodeRole `json:"node_role,omitempty"`

	Term      uint64 `json:"term"` // the highest known term
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
	First     uint64 `json:"first_index"` // of the log; earlier entries are in the snapshot
	Committed uint64 `json:"committed"`   // as far as this member knows; later entries may have been committed too
	Snapshot  uint64 `json:"snapshot"`    // index of the newest snapshot; 0: none

	// Members is the membership as of the last log entry, even if that entry is not
	// committed.
	Members []Member    `json:"members"`
	Removed []Tombstone `json:"removed,omitempty"`
	Joint   bool        `json:"joint"` // the log ends in a joint configuration
	Policy  Policy      `json:"policy,omitzero"`

	// HasToken is true if the cluster uses a cluster token, and so issues and revokes its own certificates.
	HasToken bool `json:"has_token,omitempty"`

	// SharedIndex is the last log index that this member is known to share with a cluster that muster.Recover rebuilt
	// without it. The new cluster may lack all later entries. SharedRevision is that recovery's
	// muster.RecoverOptions.Revision. Each is 0 if unknown or if there was no such recovery.
	SharedIndex    uint64 `json:"shared_index,omitempty"`
	SharedRevision int64  `json:"shared_revision,omitempty"`

	// MissedGenerations is the number of recoveries from a lost quorum that this member has heard of, but that its log
	// doesn't contain yet. If it is above 0, Members is outdated, and the voters listed there can't elect a leader.
	MissedGenerations uint64 `json:"missed_generations,omitempty"`

	// Outdated, if not empty, explains why this member appears outdated: either ForceNew on another member excluded it
	// from the cluster, or its disk was rolled back.
	Outdated string `json:"outdated,omitempty"`
	Unfit    string `json:"unfit,omitempty"` // why no cluster can be re-formed around this member; "" if one can

	// Damage describes any corruption found in the data directory. The member repairs it when it starts after ForceNew.
	// Start fails if the repair needs entries that are missing from the state machine; see muster.OpenRemains.
	Damage string `json:"damage,omitempty"`

	// LogInDoubt is true if the end of the log was incomplete or damaged. The member may have acknowledged writes
	// after LastIndex, which only other members still have.
	LogInDoubt bool `json:"log_in_doubt,omitempty"`

	// BestCopy is true if the cluster has stopped because other members have lost acknowledged writes, and should be
	// recovered from this member's data.
	BestCopy bool `json:"best_copy,omitempty"`

	// Duplicate is true if the member has stopped serving because its cluster was founded by mistake, beside an existing
	// one. Re-forming the cluster from this member keeps the duplicate instead of the original.
	Duplicate bool `json:"duplicate,omitempty"`

	// CompleteAsOf is a time on this member's clock. The member has every write acknowledged before then, so a recovery
	// from it can lose only later writes. The time is measured while Policy.VoterZones is set, and is zero if unknown.
	CompleteAsOf time.Time `json:"complete_as_of,omitzero"`
}

// Role returns the role of this member at the end of the log, or 0 if it is no member.
func (r *Inspection) Role() Role {
	for _, m := range r.Members {
		if m.ID == r.ID {
			return m.Role
		}
	}
	return 0
}

// NeedsOutdated reports whether muster.ForceNew would refuse this directory unless muster.ForceNewOptions.Outdated is
// set. If so, r.Unfit gives the reason.
func (r *Inspection) NeedsOutdated() bool {
	switch r.Unfit {
	case wording.UnfitOutdated, wording.UnfitRolledBack, wording.UnfitDiverged, wording.UnfitDiffers:
		return true
	}
	return false
}

// LacksWrites reports whether the cluster has stopped because this member lacks acknowledged writes that another
// member has. Outdated names that member.
func (r *Inspection) LacksWrites() bool { return r.Unfit == wording.UnfitDiverged }

// Compare returns a positive number if r is the better member to re-form the cluster around. It is the only place
// where survivors are ranked. The first of these that differs decides:
//
//  1. A member whose role stores no data is worse than any other.
//  2. The higher generation is better.
//  3. BestCopy is better, and LacksWrites is worse.
//  4. The log that is more up to date is better (Raft thesis, section 3.6.1), even that of a learner or a damaged one.
//  5. A member that is not Unfit is better, then one without Damage, one without LogInDoubt, and a voter.
func (r *Inspection) Compare(o *Inspection) int {
	prefer := func(is func(*Inspection) bool) int {
		switch {
		case is(r) == is(o):
			return 0
		case is(r):
			return 1
		}
		return -1
	}
	return cmp.Or(
		prefer(func(x *Inspection) bool { return x.NodeRole.StoresData() }),
		cmp.Compare(r.Generation, o.Generation),
		prefer(func(x *Inspection) bool { return x.BestCopy }),
		prefer(func(x *Inspection) bool { return !x.LacksWrites() }),
		r.CompareLog(o),
		prefer(func(x *Inspection) bool { return x.Unfit == "" }),
		prefer(func(x *Inspection) bool { return x.Damage == "" }),
		prefer(func(x *Inspection) bool { return !x.LogInDoubt }),
		prefer(func(x *Inspection) bool { return x.Role() == Voter }),
	)
}

// CompareLog is like Compare, but compares only the logs: by number of quorum recoveries, last term and last index.
func (r *Inspection) CompareLog(o *Inspection) int {
	return cmp.Or(cmp.Compare(r.Generation, o.Generation), cmp.Compare(r.LastTerm, o.LastTerm), cmp.Compare(r.LastIndex, o.LastIndex))
}

// Tombstone records that a member was removed. Tombstones are never deleted.
type Tombstone struct {
	ID    NodeID `json:"id"`
	Name  string `json:"name"`
	Index uint64 `json:"index"` // log index of the removal

	WitnessToken string `json:"witness_token,omitempty"` // see [Member]
}
