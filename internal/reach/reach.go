// Package reach defines what a member reports about its connections and about the current election. Package diagnose
// derives reasons from these reports.
package reach

import "github.com/musterhq/muster/cluster"

// Report is a member's view of its connections and of the current election.
// Members request it from each other, because a connection that works in only
// one direction is noticed only by comparing both ends. All durations are in
// milliseconds.
type Report struct {
	Self     cluster.NodeID `json:"self"`
	Name     string         `json:"name"`
	Leader   cluster.NodeID `json:"leader,omitempty"` // 0 if none is known
	State    string         `json:"state"`            // as in [cluster.Status]
	Election Election       `json:"election"`
	Links    []Link         `json:"links"` // sorted by peer

	// Settings maps flag names to this member's values, for the settings that should be equal on all members. It omits
	// settings that have no effect on this member. Release 0.6.0 sends none.
	Settings map[string]string `json:"settings,omitempty"`
}

// Link returns the state of the connections to a peer.
func (r *Report) Link(peer cluster.NodeID) (Link, bool) {
	for _, l := range r.Links {
		if l.Peer == peer {
			return l, true
		}
	}
	return Link{}, false
}

// Link describes the connections between a member and one peer.
type Link struct {
	Peer      cluster.NodeID `json:"peer"`
	Connected bool           `json:"connected"`         // this member has a connection to the peer; see [Link.Reaches]
	For       int64          `json:"for_ms"`            // time since Connected last changed
	Heard     int64          `json:"heard_ms"`          // time since the last message on the peer's connection to this member; -1 if there was none
	Err       string         `json:"err,omitempty"`     // why there is no connection
	Refused   bool           `json:"refused,omitempty"` // one of the two members refuses the other
}

// heardLimit is the time without a message, in milliseconds, after which a peer counts as
// silent. Peers send a message every second.
const heardLimit = 3000

// Hears reports whether the peer's messages currently arrive.
func (l Link) Hears() bool { return l.Heard >= 0 && l.Heard < heardLimit }

// openLimit is the longest time, in milliseconds, for which the connection to a frozen peer stays open after the peer's
// last message. It covers the transport's timeout of five seconds, and the idle time before the peer froze.
const openLimit = 8000

// Reaches reports whether the peer is known to receive this member's messages. An open connection alone is no proof,
// because it stays open for some seconds after the peer has frozen or was cut off. The peer must also be heard, or the
// connection must be new, or have outlasted [openLimit] of silence.
func (l Link) Reaches() bool {
	return l.Connected && (l.Hears() || l.For < heardLimit || l.Silence() >= openLimit)
}

// Silence returns the time since the peer's last message, in milliseconds. If no message
// has ever arrived, it returns how long the connection has been down.
func (l Link) Silence() int64 {
	if l.Heard < 0 {
		return l.For
	}
	return l.Heard
}

// Election describes the votes that a member has seen since it last knew a
// leader.
type Election struct {
	Term       uint64         `json:"term"`
	Vote       cluster.NodeID `json:"vote,omitempty"` // the candidate that this member voted for in Term; 0 if none, or if the election is over
	Leaderless int64          `json:"leaderless_ms"`  // time since the last leader was lost; 0 if there is a leader
	Ballots    []Ballot       `json:"ballots"`        // sorted by candidate and voter
}

// Ballot is the response of one member to a candidate's request for its vote.
type Ballot struct {
	Candidate cluster.NodeID `json:"candidate"`
	Voter     cluster.NodeID `json:"voter"`
	Term      uint64         `json:"term"` // the term in which the candidate would lead
	Poll      bool           `json:"poll"` // a pre-vote, which asks whether an election could be won (Raft thesis, section 9.6)
	Granted   bool           `json:"granted"`
	Why       VoteRefusal    `json:"why,omitempty"` // why the vote was refused, if known
	Ago       int64          `json:"ago_ms"`
}

// VoteRefusal is the reason why a member refuses its vote. The values are
// stable.
type VoteRefusal string

// Reasons for refusing a vote (Raft thesis, sections 3.4, 3.6 and 4.2.3).
const (
	RefusedVoted       VoteRefusal = "voted"        // the voter has voted for another candidate in this term
	RefusedLogBehind   VoteRefusal = "log_behind"   // the candidate's log is behind the voter's
	RefusedHearsLeader VoteRefusal = "hears_leader" // the voter has a leader
	RefusedOldTerm     VoteRefusal = "old_term"     // the voter is in a later term
)
