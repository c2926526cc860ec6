package wire

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/replicated"
)

// Request is sent on a control connection. Exactly one field is set.
type Request struct {
	Probe   *Probe     `json:"probe,omitempty"`
	Prepare *Prepare   `json:"prepare,omitempty"`
	Accept  *Accept    `json:"accept,omitempty"`
	Commit  *Commit    `json:"commit,omitempty"`
	Join    *Join      `json:"join,omitempty"`
	Change  *Change    `json:"change,omitempty"`
	Require *Require   `json:"require,omitempty"`
	Reach   *Reach     `json:"reach,omitempty"`
	Hash    *StateHash `json:"hash,omitempty"`
	Room    *Room      `json:"room,omitempty"`
}

// Response is the response to a [Request]. Exactly one field is set: either Nack, or
// the field with the same name as the request's field.
type Response struct {
	Probe   *ProbeReply   `json:"probe,omitempty"`
	Promise *Promise      `json:"promise,omitempty"`
	Accept  *AcceptReply  `json:"accept,omitempty"`
	Commit  *CommitReply  `json:"commit,omitempty"`
	Join    *JoinReply    `json:"join,omitempty"`
	Change  *ChangeReply  `json:"change,omitempty"`
	Require *RequireReply `json:"require,omitempty"`
	Reach   *ReachReply   `json:"reach,omitempty"`
	Hash    *StateHash    `json:"hash,omitempty"`
	Room    *RoomReply    `json:"room,omitempty"`
	Nack    *Nack         `json:"nack,omitempty"`
}

// Nack says why a request was not carried out.
type Nack struct {
	Code   string `json:"code"`   // stable snake_case
	Reason string `json:"reason"` // one sentence
}

// Response codes that callers check for. Package event defines further codes.
const (
	CodeUnreachable = "unreachable" // the leader can't reach the node that asks to join
	CodeBeingAsked  = "being_asked" // the founders that an operator calls gone are being probed

	CodeApprovalHeld = "approval_held" // the leader honors an announcement that it can't commit yet
)

// Error implements error.
func (n *Nack) Error() string { return fmt.Sprintf("%s: %s", n.Code, n.Reason) }

// Room asks a member how much disk space it has.
type Room struct {
	// Wanted is the room in bytes that a waiting command needs beyond the reserve. A member that has less tries to free
	// space before it responds. Release 0.6.0 ignores it.
	Wanted int64 `json:"wanted,omitempty"`
}

// RoomReply is the response to [Room]. The sizes are in bytes.
type RoomReply struct {
	Available int64 `json:"available"`
	Needed    int64 `json:"needed"`              // the reserve
	Margin    int64 `json:"margin"`              // the part of Needed that is for the commands in flight
	Unsavable bool  `json:"unsavable,omitempty"` // the state machine has failed to write the last snapshot
	Sending   bool  `json:"sending,omitempty"`   // the member is sending a snapshot, and can't delete it yet

	// Release 0.6.0 ignores these fields.

	Spendable int64 `json:"spendable,omitempty"`  // the part of Needed that one large command may take
	FewInodes bool  `json:"few_inodes,omitempty"` // inodes are scarcer than bytes, and Available is lowered to match
	Undecided bool  `json:"undecided,omitempty"`  // if the member is short, it may yet free space, or find that the others have room
}

// StateHash is the sender's state machine hash at a [HashPoint], a log index at which every member hashes its state. In
// a response, Index is 0 if the sender has no hash for the requested index.
type StateHash struct {
	Index uint64 `json:"index"`
	Sum   uint64 `json:"sum"`

	// These are the fields of statemachine.Summary.
	Method     string `json:"method,omitzero"`
	Compatible bool   `json:"compatible,omitzero"`
}

// Probe asks a node which other nodes it knows.
type Probe struct {
	// Successor is set if the sender has learned that the cluster was re-formed after a lost quorum, and describes the
	// re-formed cluster.
	Successor *Successor `json:"successor,omitempty"`

	Stopping bool `json:"stopping,omitempty"` // the sender is a member that is about to stop
}

// ProbeReply is the response to [Probe].
type ProbeReply struct {
	Known   []string `json:"known,omitempty"`   // peer addresses, sorted
	Genesis []byte   `json:"genesis,omitempty"` // the genesis record, if the node is a founder

	// Sees lists, in sorted order, the nodes that the sender can reach and could found a
	// cluster with. It is empty if the founders are given by a list of seeds.
	Sees []cluster.Incarnation `json:"sees,omitempty"`
	// Silent lists the addresses, from seeds or discovery, that the sender gets no response from. Like Sees, it is
	// empty if the founders are a fixed seed list.
	Silent []string `json:"silent,omitempty"`
	// Aliases lists other addresses of the sender's machine, at which no other node runs. Like Sees, it is empty if
	// the founders are given by a list of seeds.
	Aliases []string `json:"aliases,omitempty"`
	// Restored lists the nodes that the sender has met and that were restored from a backup.
	Restored []Identity `json:"restored,omitempty"`
	// HasEvidence is set if the sender has evidence that the cluster already exists, and so won't found a new one.
	// Evidence is a refusal by a member, or an incoming connection meant for an earlier member with the sender's name.
	HasEvidence bool `json:"has_evidence,omitempty"`
}

// Ballot identifies an attempt to found a cluster. Ballots are ordered by Counter, then by
// Node.
type Ballot struct {
	Counter uint64              `json:"counter"`
	Node    cluster.Incarnation `json:"node"`
}

// IsZero reports whether b is the zero Ballot.
func (b Ballot) IsZero() bool { return b == Ballot{} }

// Compare returns -1, 0 or 1, like [cmp.Compare].
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Counter, o.Counter), b.Node.Compare(o.Node))
}

// Prepare asks a node to promise that it refuses lower ballots, as in phase 1 of Paxos. It begins an attempt to found
// a cluster.
type Prepare struct {
	Ballot   Ballot              `json:"ballot"`
	To       cluster.Incarnation `json:"to"`               // the incarnation of the receiver
	Founders []Identity          `json:"founders"`         // sorted by incarnation
	Seeds    []string            `json:"seeds"`            // the proposer's list, sorted
	Expect   int                 `json:"expect,omitempty"` // number of founders that the proposer expects; 0: all seeds
}

// Promise is the response to [Prepare]. The node has durably promised to refuse lower ballots.
type Promise struct {
	Ballot   Ballot `json:"ballot"`            // the ballot promised
	Accepted Ballot `json:"accepted"`          // of the genesis record that it accepted before; zero: none
	Genesis  []byte `json:"genesis,omitempty"` // that record
	Refused  string `json:"refused,omitempty"` // why there is no promise, for people
	Code     string `json:"code,omitempty"`    // the same as a code: seeds_differ, name_differs, not_blank, wrong_disk, ballot_low
}

// Accept asks a node to accept a proposed [Genesis], the record that names a new
// cluster's founders (phase 2 of founding).
type Accept struct {
	Ballot  Ballot              `json:"ballot"`
	To      cluster.Incarnation `json:"to"`
	Genesis []byte              `json:"genesis"`
}

// AcceptReply is the response to [Accept]. The acceptance is durable.
type AcceptReply struct {
	Ballot  Ballot `json:"ballot"`
	Refused string `json:"refused,omitempty"`
	Code    string `json:"code,omitempty"`
}

// Commit tells a founder that every founder has accepted the proposed [Genesis], so
// that the cluster now exists.
type Commit struct {
	Genesis []byte `json:"genesis"`
}

// CommitReply is the response to [Commit]. The result is durable.
type CommitReply struct {
	Refused string `json:"refused,omitempty"`
	Code    string `json:"code,omitempty"`
}

// NotListed is the reason for declining a request that only members may send.
const NotListed = "the sender is not in this member's list of members, which may not be up to date"

// Join asks a member to add a node to the cluster. It may be repeated.
type Join struct {
	Self      Identity `json:"self"`
	Cluster   string   `json:"cluster"`
	Forwarded bool     `json:"forwarded,omitempty"` // a member has forwarded it to the leader

	// ListedOnly is [cluster.Policy.ListedOnly] of the node.
	ListedOnly bool `json:"listed_only,omitempty"`
	// OpenPort is set if the node, or the member that has forwarded the request, has a port that accepts anyone, and its
	// operator has not asked for that.
	OpenPort bool `json:"open_port,omitempty"`
}

// JoinStatus is the state of a node's request to join a cluster.
type JoinStatus string

const (
	JoinPending JoinStatus = "pending" // not decided yet: ask again
	JoinDone    JoinStatus = "joined"  // the node is a member
	JoinRefused JoinStatus = "refused" // the node can't join; Reason says why
)

// JoinReply is the leader's response to [Join].
type JoinReply struct {
	Status     JoinStatus             `json:"status"`
	Code       string                 `json:"code,omitempty"` // reason for pending or refused
	Reason     string                 `json:"reason,omitempty"`
	Index      uint64                 `json:"index,omitempty"` // log index at which the node was added
	Leader     cluster.NodeID         `json:"leader,omitempty"`
	Membership *replicated.Membership `json:"membership,omitempty"` // JoinDone: all members, the leader too

	// Met identifies each member's latest process start, as far as the leader knows. It lets the new node detect a
	// member that restarts from an old copy of its disk.
	Met map[cluster.NodeID]Run `json:"met,omitempty"`
	// RestoreSeeds holds the founding seed addresses of a cluster that was restored from a backup. The joining node
	// needs them in case it becomes the leader, because nodes at these addresses are allowed to join.
	RestoreSeeds []string `json:"restore_seeds,omitempty"`
}

// ChangeOp is the operation in one step of a membership change.
type ChangeOp string

const (
	OpAdd      ChangeOp = "add"      // as a learner
	OpPromote  ChangeOp = "promote"  // learner to voter
	OpDemote   ChangeOp = "demote"   // voter to learner
	OpRemove   ChangeOp = "remove"   // the member can't come back with the same data directory
	OpUpdate   ChangeOp = "update"   // name, addresses, zone
	OpReform   ChangeOp = "reform"   // make this member the only voter; written only to the log of a stopped member
	OpTransfer ChangeOp = "transfer" // transfer the leadership to this member

	// The following operations don't change Raft's configuration.
	OpAnnounce  ChangeOp = "announce"  // announce a member that will join later
	OpWithdraw  ChangeOp = "withdraw"  // remove the announcement with Member's ID
	OpReaddress ChangeOp = "readdress" // set the addresses of a member or an announcement to Announced.PeerURLs
	OpWant      ChangeOp = "want"      // set the role that a member should have to Member.Wanted

	// OpVote asks the leader to promote a learner, or to leave that to the policy.
	OpVote ChangeOp = "vote"

	// OpStandDown asks the leader to replace a voter that is about to stop, if another member
	// is ready.
	OpStandDown ChangeOp = "stand_down"
)

// Step is the part of a membership change that concerns one member.
type Step struct {
	Op     ChangeOp       `json:"op"`
	Member cluster.Member `json:"member"` // only the ID, except for add and update

	Announced *cluster.Announced `json:"announced,omitempty"` // announce, readdress

	BelowFloor bool `json:"below_floor,omitempty"` // remove: even if too few voters are left by the policy

	Size int `json:"size,omitempty"` // add: the value of [replicated.Membership.Size], if that is not set yet
}

// Change is a membership change, in a request or in the log. Either all steps are carried
// out, by joint consensus (Raft thesis, section 4.3), or none.
type Change struct {
	Request   string `json:"request"` // a unique ID, chosen by the caller
	Steps     []Step `json:"steps,omitempty"`
	Why       string `json:"why,omitempty"`       // who asked for it and why, for people
	Forwarded bool   `json:"forwarded,omitempty"` // a member has forwarded it to the leader

	// Policy holds the policy settings to change, keyed by setting name (see
	// cluster.PolicyKeys). A change sets one of Steps, Policy, Require and Keyring.
	Policy     map[string]string `json:"policy,omitempty"`
	Require    *Requirement      `json:"require,omitempty"`
	Keyring    *KeyringUpdate    `json:"keyring,omitempty"`
	Generation uint64            `json:"generation,omitempty"` // for OpReform: the new generation
	Rejoin     replicated.Rejoin `json:"rejoin,omitzero"`      // for OpReform
}

// maxSteps limits the steps of a requested [Change].
const maxSteps = 64

// CheckSize returns an error if c is too large to be requested, because its validation would stall the event loop. It
// must not be called for a change in the log, which all members must apply whatever its size.
func (c Change) CheckSize() error {
	if len(c.Steps) > maxSteps {
		return fmt.Errorf("%w: a change may have at most %d steps", elements.ErrLimit, maxSteps)
	}
	for _, s := range c.Steps {
		if s.Announced != nil {
			if err := elements.CheckPeerURLs(s.Announced.PeerURLs); err != nil {
				return err
			}
		}
	}
	return elements.CheckSettings(c.Policy, c.Why)
}

// ChangeStatus is the state of a requested membership change.
type ChangeStatus string

const (
	ChangeApplied ChangeStatus = "applied"
	ChangeRefused ChangeStatus = "refused"
	ChangeUnknown ChangeStatus = "unknown" // the outcome is unknown: ask again with the same request ID
	ChangePending ChangeStatus = "pending" // not decided yet: ask again with the same request ID
)

// ChangeReply is the response to [Change].
type ChangeReply struct {
	Status ChangeStatus   `json:"status"`
	Index  uint64         `json:"index,omitempty"`
	Code   string         `json:"code,omitempty"`
	Reason string         `json:"reason,omitempty"`
	Leader cluster.NodeID `json:"leader,omitempty"`
}

// Reach asks a member which other members it can reach, and for the diagnostics that `muster why` shows.
type Reach struct{}

// ReachReply is the response to Reach. The field Why holds the reasons that
// `muster why` shows for the member, as JSON that this package does not read.
type ReachReply struct {
	Reach reach.Report    `json:"reach"`
	Why   json.RawMessage `json:"why,omitempty"`
}
