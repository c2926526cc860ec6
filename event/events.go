package event

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/cluster"
)

// Forming reports why a node is not in a cluster yet. It is sent whenever the
// reasons change.
type Forming struct {
	Stage   string   `json:"stage"` // blank, promised, accepted or joining
	Reasons []Reason `json:"reasons"`
}

// Kind implements [Event].
func (Forming) Kind() string { return "forming" }

// Text implements [Event].
func (e Forming) Text() string {
	if len(e.Reasons) == 0 {
		return "no cluster yet"
	}
	parts := make([]string, len(e.Reasons))
	for i, r := range e.Reasons {
		parts[i] = r.Text
	}
	return "no cluster yet: " + strings.Join(parts, "; ")
}

// Founded reports that this node founded a new cluster, alone or with others.
type Founded struct {
	Cluster  cluster.ClusterID `json:"cluster"`
	Founders []string          `json:"founders"`           // names
	Restored bool              `json:"restored,omitempty"` // the founders were restored, so the cluster begins with data
}

// Kind implements [Event].
func (Founded) Kind() string { return "founded" }

// Text implements [Event].
func (e Founded) Text() string {
	return fmt.Sprintf("founded cluster %s with %s", e.Cluster, strings.Join(e.Founders, ", "))
}

// Joined reports that this node was added to a cluster as a learner.
type Joined struct {
	Cluster cluster.ClusterID `json:"cluster"`
	Via     string            `json:"via"` // address of the member that responded
}

// Kind implements [Event].
func (Joined) Kind() string { return "joined" }

// Text implements [Event].
func (e Joined) Text() string { return fmt.Sprintf("joined cluster %s through %s", e.Cluster, e.Via) }

// LeaderChanged reports that this node follows another leader, or none.
type LeaderChanged struct {
	Term   uint64         `json:"term"`
	Leader cluster.NodeID `json:"leader,omitempty"` // 0 if there is none
	Name   string         `json:"name,omitempty"`
}

// Kind implements [Event].
func (LeaderChanged) Kind() string { return "leader_changed" }

// Text implements [Event].
func (e LeaderChanged) Text() string {
	if e.Leader == 0 {
		return fmt.Sprintf("no leader in term %d", e.Term)
	}
	return fmt.Sprintf("%s leads in term %d", nameOr(e.Name, e.Leader), e.Term)
}

// MemberAdded reports that a learner was added.
type MemberAdded struct {
	Member   cluster.Member `json:"member"`
	Namesake bool           `json:"namesake,omitempty"` // another member has the same name
	Index    uint64         `json:"index"`
}

// Kind implements [Event].
func (MemberAdded) Kind() string { return "member_added" }

// Text implements [Event].
func (e MemberAdded) Text() string {
	s := fmt.Sprintf("%s at %s was added as a %s", called(e.Member.Name, e.Member.ID, e.Namesake), e.Member.PeerAddr, e.Member.Role)
	if e.Member.Replaces != 0 {
		s += fmt.Sprintf(", to take the place of %s", e.Member.Replaces)
	}
	return s
}

// Promoted reports that a learner became a voter.
type Promoted struct {
	ID       cluster.NodeID `json:"id"`
	Name     string         `json:"name"`
	Namesake bool           `json:"namesake,omitempty"` // another member has the same name
	Index    uint64         `json:"index"`
}

// Kind implements [Event].
func (Promoted) Kind() string { return "promoted" }

// Text implements [Event].
func (e Promoted) Text() string { return called(e.Name, e.ID, e.Namesake) + " was promoted to voter" }

// Demoted reports that a voter became a learner.
type Demoted struct {
	ID       cluster.NodeID `json:"id"`
	Name     string         `json:"name"`
	Namesake bool           `json:"namesake,omitempty"` // another member has the same name
	Index    uint64         `json:"index"`
}

// Kind implements [Event].
func (Demoted) Kind() string { return "demoted" }

// Text implements [Event].
func (e Demoted) Text() string { return called(e.Name, e.ID, e.Namesake) + " was demoted to learner" }

// MemberRemoved reports that a member left or was removed.
type MemberRemoved struct {
	ID       cluster.NodeID `json:"id"`
	Name     string         `json:"name"`
	Namesake bool           `json:"namesake,omitempty"` // another member has the same name
	Index    uint64         `json:"index"`
}

// Kind implements [Event].
func (MemberRemoved) Kind() string { return "member_removed" }

// Text implements [Event].
func (e MemberRemoved) Text() string { return called(e.Name, e.ID, e.Namesake) + " was removed" }

// MemberAnnounced reports that a new member was announced with `member add`, as
// etcd calls it. It joins when it is started.
type MemberAnnounced struct {
	cluster.Announced
}

// Kind implements [Event].
func (MemberAnnounced) Kind() string { return "member_announced" }

// Text implements [Event].
func (e MemberAnnounced) Text() string {
	role := "member"
	if e.Learner {
		role = "learner"
	}
	return fmt.Sprintf("a %s was announced at %s (%s)", role, strings.Join(e.Addrs(), " or "), e.ID)
}

// AnnouncementWithdrawn reports that the announcement of a new member was
// withdrawn before the member joined.
type AnnouncementWithdrawn struct {
	cluster.Announced
	Withdrawn uint64 `json:"withdrawn"` // log index of the withdrawal
}

// Kind implements [Event].
func (AnnouncementWithdrawn) Kind() string { return "announcement_withdrawn" }

// Text implements [Event].
func (e AnnouncementWithdrawn) Text() string {
	return fmt.Sprintf("the announcement of a member at %s (%s) was withdrawn", strings.Join(e.Addrs(), " or "), e.ID)
}

// PolicyChanged reports that settings of the cluster's membership policy were changed.
type PolicyChanged struct {
	Settings map[string]string `json:"settings"` // new values by key of cluster.Policy; empty or 0 for the default
	Why      string            `json:"why,omitempty"`
	Index    uint64            `json:"index"`
}

// Kind implements [Event].
func (PolicyChanged) Kind() string { return "policy_changed" }

// Text implements [Event].
func (e PolicyChanged) Text() string {
	if paused, ok := e.Settings["paused"]; ok && len(e.Settings) == 1 {
		if paused == "" {
			return "automatic changes of the membership are resumed"
		}
		return "automatic changes of the membership are paused: " + paused
	}
	var parts []string
	for _, key := range cluster.PolicyKeys() {
		var p cluster.Policy
		if v, ok := e.Settings[key]; ok && p.Set(key, v) == nil && p.Get(key) == "" { // a duration of 0 too
			parts = append(parts, key+" reset to its default")
		} else if ok {
			parts = append(parts, fmt.Sprintf("%s to %q", key, v))
		}
	}
	return "the policy was changed: " + strings.Join(parts, ", ")
}

// PeerRefused reports that this node refused a connection from a peer, or that
// a peer refused one from this node.
type PeerRefused struct {
	Peer   cluster.NodeID `json:"peer,omitempty"`
	Addr   string         `json:"addr"`
	Code   string         `json:"code"` // a wire.RefusalCode
	Reason string         `json:"reason"`
	ByPeer bool           `json:"by_peer"` // the peer refused this node
}

// Kind implements [Event].
func (PeerRefused) Kind() string { return "peer_refused" }

// Text implements [Event].
func (e PeerRefused) Text() string {
	if e.ByPeer {
		return fmt.Sprintf("%s refused this node: %s", e.Addr, e.Reason)
	}
	return fmt.Sprintf("refused %s: %s", e.Addr, e.Reason)
}

// SnapshotSending reports the progress of a snapshot transfer to another member. The event is emitted at the start, at
// the end, and after each tenth of the data, but at most once a second.
type SnapshotSending struct {
	To    cluster.NodeID `json:"to"`
	Name  string         `json:"name,omitempty"` // name of the receiver
	Index uint64         `json:"index"`
	Sent  int64          `json:"sent_bytes"`
	Total int64          `json:"total_bytes"`
	Done  bool           `json:"done"`
	Err   string         `json:"err,omitempty"`
}

// Kind implements [Event].
func (SnapshotSending) Kind() string { return "snapshot_sending" }

// Text implements [Event].
func (e SnapshotSending) Text() string {
	if e.Err != "" {
		return fmt.Sprintf("snapshot at index %d to %s failed after %d of %d bytes: %s",
			e.Index, nameOr(e.Name, e.To), e.Sent, e.Total, e.Err)
	}
	return fmt.Sprintf("snapshot at index %d to %s: %d of %d bytes", e.Index, nameOr(e.Name, e.To), e.Sent, e.Total)
}

// SnapshotReceiving reports the progress of an incoming snapshot, at the same interval as [SnapshotSending].
type SnapshotReceiving struct {
	From  cluster.NodeID `json:"from"`
	Name  string         `json:"name,omitempty"` // name of the sender
	Index uint64         `json:"index"`
	Have  int64          `json:"have_bytes"`
	Total int64          `json:"total_bytes"`
	Done  bool           `json:"done"`
	Err   string         `json:"err,omitempty"`
}

// Kind implements [Event].
func (SnapshotReceiving) Kind() string { return "snapshot_receiving" }

// Text implements [Event].
func (e SnapshotReceiving) Text() string {
	if e.Err != "" {
		return fmt.Sprintf("snapshot at index %d from %s stopped at %d of %d bytes: %s",
			e.Index, nameOr(e.Name, e.From), e.Have, e.Total, e.Err)
	}
	return fmt.Sprintf("snapshot at index %d from %s: %d of %d bytes", e.Index, nameOr(e.Name, e.From), e.Have, e.Total)
}

// SnapshotInstalled reports that a snapshot replaced this node's state.
type SnapshotInstalled struct {
	Index uint64 `json:"index"`
}

// Kind implements [Event].
func (SnapshotInstalled) Kind() string { return "snapshot_installed" }

// Text implements [Event].
func (e SnapshotInstalled) Text() string {
	return fmt.Sprintf("installed the snapshot at index %d", e.Index)
}

// Compacted reports that log entries up to Index were deleted.
type Compacted struct {
	Index uint64 `json:"index"`
}

// Kind implements [Event].
func (Compacted) Kind() string { return "compacted" }

// Text implements [Event].
func (e Compacted) Text() string { return fmt.Sprintf("log compacted through index %d", e.Index) }

// Stopped reports that the node has stopped.
type Stopped struct {
	Err string `json:"err,omitempty"` // empty if it was asked to stop
}

// Kind implements [Event].
func (Stopped) Kind() string { return "stopped" }

// Text implements [Event].
func (e Stopped) Text() string {
	if e.Err == "" {
		return "stopped"
	}
	return "stopped: " + e.Err
}

func nameOr(name string, id cluster.NodeID) string {
	if name != "" {
		return name
	}
	return id.String()
}

// called returns a member's display name. If namesake is true, it appends the ID to distinguish the member from another
// of the same name, such as its replacement after a disk loss.
func called(name string, id cluster.NodeID, namesake bool) string {
	if name != "" && namesake {
		return fmt.Sprintf("%s (%s)", name, id)
	}
	return nameOr(name, id)
}

// Reformed reports that an operator re-formed the cluster with one member,
// after the others were lost for good.
type Reformed struct {
	Generation uint64 `json:"generation"`
	Index      uint64 `json:"index"`
	Name       string `json:"name"` // name of the remaining member
	Lost       int    `json:"lost"` // number of the other members
}

// Kind implements [Event].
func (Reformed) Kind() string { return "reformed" }

// Text implements [Event].
func (e Reformed) Text() string {
	return fmt.Sprintf("the cluster was re-formed with %s as its only member, and %d others were dropped: "+
		"generation %d begins at index %d", e.Name, e.Lost, e.Generation, e.Index)
}

// FeatureRequired reports that the cluster refuses nodes without a feature from now on.
type FeatureRequired struct {
	Feature cluster.Feature `json:"feature"`
	Index   uint64          `json:"index"`
}

// Kind implements [Event].
func (FeatureRequired) Kind() string { return "feature_required" }

// Text implements [Event].
func (e FeatureRequired) Text() string {
	if v := e.Feature.AppVersion(); v > 0 {
		return fmt.Sprintf("the cluster now requires application version %d: no member can go back to a lower one", v)
	}
	return fmt.Sprintf("the cluster now requires the feature %q: no member can go back to a release without it", e.Feature)
}
