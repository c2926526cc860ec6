package cluster

import "time"

// Status is the state of one member at one moment. The slices in it must not be
// modified.
type Status struct {
	Self      Member    `json:"self"`       // Role is 0 before the node is a member
	Cluster   string    `json:"cluster"`    // name of the cluster
	ClusterID ClusterID `json:"cluster_id"` // zero before the node is a member
	// Generation is the number of times that the cluster was re-formed around one member after
	// a permanent loss of quorum.
	Generation uint64 `json:"generation,omitempty"`

	Stage     string         `json:"stage"`  // blank, promised, accepted, member or removed
	Leader    NodeID         `json:"leader"` // 0 if none is known
	Term      uint64         `json:"term"`
	State     string         `json:"state"`     // forming, follower, candidate, leader or stopped
	Committed uint64         `json:"committed"` // log index; Applied <= Committed <= Last
	Applied   uint64         `json:"applied"`
	First     uint64         `json:"first"` // first index still in the log
	Last      uint64         `json:"last"`
	LogBytes  int64          `json:"log_bytes"`
	Joint     bool           `json:"joint"`   // a joint configuration is in use (Raft thesis, section 4.3)
	Members   []MemberStatus `json:"members"` // sorted by ID
	Pending   int            `json:"pending"` // proposals of this member that are in flight
	Policy    Policy         `json:"policy"`  // the settings that were changed since the cluster was founded

	// Size is the number of voters that the operator has asked for, either in the policy or by the number of
	// founders. No automatic change leaves fewer voters. Size is 0 before the node is a member.
	Size int `json:"size,omitempty"`
	// MinCopies is the value of [Policy.MinCopies] that is in effect, which may come from the node's configuration.
	MinCopies int `json:"min_copies,omitempty"`

	Announced []Announced `json:"announced,omitempty"` // members announced but not joined yet; sorted by ID
	Removed   []Tombstone `json:"removed,omitempty"`   // members that were removed; sorted by ID
	Features  Features    `json:"features,omitempty"`  // the features that the cluster requires
	Degraded  *Degraded   `json:"degraded,omitempty"`  // nil unless writes are on fewer disks than usual, or are refused

	// OldestRelease is the oldest release of muster to which Self can be downgraded, such as "0.6.0".
	OldestRelease string `json:"oldest_release,omitempty"`

	// Supported has the features of Self's program, and those that each connected member announced when it connected.
	// A member may restart with fewer features, so a feature is safe to use in the log only if it is in Features.
	Supported map[NodeID]Features `json:"-"`

	// AvoidWrites advises the program to postpone non-urgent periodic commands, so that an absent voter stays up to
	// date. If the leader fails, that voter can then return and be elected with the witness's vote.
	//
	// It is set while a voter with data is absent and nothing has been written since it left, or since the last
	// election. In a cluster with a witness, it is also set during a leader's first election timeout.
	AvoidWrites bool `json:"avoid_writes,omitempty"`

	// Transferring is set during the election that follows a leadership transfer, for at most one election timeout.
	// Leader is 0 during that time.
	Transferring bool `json:"transferring,omitempty"`

	// Zones has the lag of each zone while Policy.VoterZones is set. The leader lists all zones with data. Another
	// member lists only its own zone, with its own lag.
	Zones []ZoneStatus `json:"zones,omitempty"`
}

// Glance is the part of a [Status] that is sent with every response to a
// client.
type Glance struct {
	ClusterID ClusterID
	Self      NodeID
	Alias     NodeID // alias of Self, see [Member]; 0 if it has none
	Leader    NodeID // 0 if none is known, or if the disk of Self has stalled, so that it can't follow
	Term      uint64
	Committed uint64 // log index; on a leader at least the highest that other members have learned from it
	Applied   uint64 // log index, read after Committed
	Previewed uint64 // highest committed index that the store has read ahead; only the server uses it

	// Leaderless is how long Self has been without a leader, in whole heartbeat intervals but at least 1 ms. It is 0 if
	// Self has a leader or is not a member. A stalled disk doesn't count as losing the leader.
	Leaderless time.Duration

	// Duplicate is set if Self's cluster was founded by mistake: one of its founders had lost its disk, and is still a
	// member of an older cluster. Self then takes no part in Raft, and the program must not serve clients from its
	// state machine.
	Duplicate bool
}

// KnownAs returns the ID by which clients of the etcd API know the member g.Self.
func (g Glance) KnownAs() NodeID { return Member{ID: g.Self, Alias: g.Alias}.KnownAs() }

// MemberStatus is the state of one member as seen by another.
type MemberStatus struct {
	Member
	Match     uint64 `json:"match"`                    // last index known to be on its disk; set on the leader only
	Applied   uint64 `json:"applied"`                  // set only for the member itself
	Active    bool   `json:"active"`                   // whether it responds and, as a voter, makes progress; set on the leader only
	Connected bool   `json:"connected"`                // always true for the member itself
	Err       string `json:"err,omitempty"`            // why it is not connected
	Progress  string `json:"progress,omitempty"`       // probe, replicate or snapshot; set on the leader only
	Sent      int64  `json:"snapshot_sent,omitempty"`  // bytes sent of the current snapshot
	Total     int64  `json:"snapshot_total,omitempty"` // size of that snapshot in bytes

	// Release is the release of muster that the member runs, such as "0.6.0". It is empty unless Connected is set.
	Release string `json:"release,omitempty"`

	// DiskStalled and ApplyStalled are how long an operation of the member's disk or state
	// machine has been hanging, in milliseconds, or 0 if no operation hangs. The leader has
	// these values for all members; a follower has only its own.
	DiskStalled  int64 `json:"disk_stalled_ms,omitempty"`
	ApplyStalled int64 `json:"apply_stalled_ms,omitempty"`

	// Inactive is how long the member has been unresponsive or has failed to make progress, in milliseconds. Only the
	// leader sets it. It is 0 if the member is Active.
	Inactive int64 `json:"inactive_ms,omitempty"`
	// DueToVote is set for a learner that will be promoted as soon as it has caught up, to replace a voter that was
	// removed or lost its disk. Until then, stopping another voter may cost the quorum.
	DueToVote bool `json:"due_to_vote,omitempty"`

	// Lag says how stale the member's data may be. It is set for members with data while Policy.VoterZones is set. The
	// leader knows every member's lag; any other member knows only its own, even while it is cut off.
	Lag *Lag `json:"lag,omitempty"`
}

// Traffic counts what this node exchanged with one other member.
type Traffic struct {
	ID             NodeID
	Connected      bool   // messages can be sent to the member
	Sent, Received uint64 // bytes on all connections, without the overhead of TLS
	Dropped        uint64 // batches of messages dropped before they were sent
	Incoming       bool   // the member has a connection on which it sends messages to this node
}

// Known returns the member with the given ID or alias.
func (s *Status) Known(id NodeID) (MemberStatus, bool) {
	if m, ok := s.Member(id); ok {
		return m, true
	}
	for _, m := range s.Members {
		if m.Alias == id && id != 0 {
			return m, true
		}
	}
	return MemberStatus{}, false
}

// Member returns the member with the given ID.
func (s *Status) Member(id NodeID) (MemberStatus, bool) {
	for _, m := range s.Members {
		if m.ID == id {
			return m, true
		}
	}
	return MemberStatus{}, false
}
