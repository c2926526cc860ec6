package admin

import (
	"context"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/replicated"
)

// ClusterStatus is the response to GET /v1/status?cluster=1, which `muster status`
// prints: the cluster as one member sees it, and each member's own status.
type ClusterStatus struct {
	Cluster    string            `json:"cluster"` // its name
	ClusterID  cluster.ClusterID `json:"cluster_id"`
	Leader     cluster.NodeID    `json:"leader"`
	LeaderName string            `json:"leader_name"`
	Term       uint64            `json:"term"`
	Joint      bool              `json:"joint"`
	From       cluster.NodeID    `json:"from"`    // the member that responds
	Stage      string            `json:"stage"`   // of that member: blank, promised, accepted, member or removed
	Members    []MemberLine      `json:"members"` // sorted by ID

	Generation uint64 `json:"generation,omitempty"` // how often the cluster was re-formed
	Paused     string `json:"paused,omitempty"`     // why the membership is not changed automatically; empty: it is

	// RequiredVersion is the application version that the cluster requires. It is nil if no member is known to have one.
	RequiredVersion *int `json:"required_version,omitempty"`

	// OldestRelease is the oldest release of muster to which all members can be downgraded, such as "0.6.0". It follows
	// from the features that the cluster and the data directories of the responding members require. It is empty if the
	// responding node is no member.
	OldestRelease string `json:"oldest_release,omitempty"`

	Degraded *cluster.Degraded `json:"degraded,omitempty"` // see cluster.Status

	Zones []cluster.ZoneStatus `json:"zones,omitempty"` // all zones with data, while the policy has voter zones
	// MovingTo lists the target zones while voters are being moved between zones. It holds the policy's voter zones
	// until no voter remains outside them.
	MovingTo []string `json:"moving_to,omitempty"`

	Protection Protection `json:"protection,omitzero"` // of all members
}

// MemberLine is one member in a [ClusterStatus].
type MemberLine struct {
	ID         cluster.NodeID   `json:"id"`
	Name       string           `json:"name"`
	Role       cluster.Role     `json:"role"`
	NodeRole   cluster.NodeRole `json:"node_role,omitempty"`
	Leader     bool             `json:"leader"`
	PeerAddr   string           `json:"peer_addr"`
	ClientAddr string           `json:"client_addr"`
	Zone       string           `json:"zone"`
	Replaces   cluster.NodeID   `json:"replaces,omitempty"` // see cluster.Member
	Term       uint64           `json:"term"`
	Match      uint64           `json:"match"` // from the leader; 0 if the leader doesn't respond
	Committed  uint64           `json:"committed"`
	Applied    uint64           `json:"applied"`
	First      uint64           `json:"first"`
	LogBytes   int64            `json:"log_bytes"`
	Progress   string           `json:"progress,omitempty"`       // from the leader
	Sent       int64            `json:"snapshot_sent,omitempty"`  // bytes
	Total      int64            `json:"snapshot_total,omitempty"` // bytes
	Err        string           `json:"err,omitempty"`            // why the member's own status is missing

	// Release is the release of muster that the member runs. It is empty if unknown, as for a member that doesn't respond.
	Release string `json:"release,omitempty"`
	// AppVersion is the member's Config.AppVersion. It is nil if the member is not connected, or if
	// ClusterStatus.RequiredVersion is nil.
	AppVersion *int `json:"app_version,omitempty"`

	// DiskStalled and ApplyStalled are how long the member's disk and store have been stalled, in milliseconds, as
	// reported by the member or the leader. See cluster.MemberStatus.
	DiskStalled  int64 `json:"disk_stalled_ms,omitempty"`
	ApplyStalled int64 `json:"apply_stalled_ms,omitempty"`

	// Inactive is how long, in milliseconds, the member has been unresponsive or stalled, as seen by the leader.
	Inactive int64 `json:"inactive_ms,omitempty"`

	// Lag is an upper bound on how stale the member's data is: the smaller of the values that the member and the leader
	// report. See cluster.MemberStatus.
	Lag *cluster.Lag `json:"lag,omitempty"`

	Protection Protection `json:"protection,omitzero"` // zero if the member does not report it

	// Reasons lists what the member waits for. It is nil if the member doesn't respond, or runs release 0.6.0.
	Reasons []event.Reason `json:"reasons,omitzero"`
}

// memberStatus is what a member tells the others about itself.
type memberStatus struct {
	cluster.Status
	Protection Protection     `json:"protection,omitzero"`
	Reasons    []event.Reason `json:"reasons,omitzero"`
}

func (h *Handler) ownStatus(st *cluster.Status) memberStatus {
	return memberStatus{*st, h.protection(), append([]event.Reason{}, h.node.Why()...)}
}

// Status returns what the node knows about itself and the cluster.
func (c *Client) Status(ctx context.Context) (cluster.Status, error) {
	return Get[cluster.Status](ctx, c, "/v1/status")
}

// ClusterStatus returns the status of all members.
func (c *Client) ClusterStatus(ctx context.Context) (ClusterStatus, error) {
	return Get[ClusterStatus](ctx, c, "/v1/status?cluster=1")
}

func (h *Handler) status(ctx context.Context, r *http.Request) (any, error) {
	if isSet(r, "cluster") {
		return h.ClusterStatus(ctx), nil
	}
	return h.node.Status(), nil
}

// leads reports whether a member is the leader according to its own status.
func leads(st *cluster.Status) bool { return st.Leader != 0 && st.Leader == st.Self.ID }

// ClusterStatus asks all other members for their status, which takes up to Config.PeerTimeout.
func (h *Handler) ClusterStatus(ctx context.Context) ClusterStatus {
	began, st := time.Now(), h.node.Status()
	views, errs := askAll(ctx, h, st, "/v1/status", func() memberStatus { return h.ownStatus(st) })
	out := merge(st, views, errs, time.Since(began))
	out.addAppVersions(h.node.Status()) // the requests may have opened connections
	for i, v := range views {           // this member may lag behind the others
		if errs[i] == nil {
			out.OldestRelease = max(out.OldestRelease, v.OldestRelease)
		}
	}
	return out
}

// addAppVersions fills in the application versions that st has, unless all of them are 0.
func (s *ClusterStatus) addAppVersions(st *cluster.Status) {
	if slices.Concat(slices.Collect(maps.Values(st.Supported))...).AppVersion() == 0 {
		return
	}
	s.RequiredVersion = new(st.Features.AppVersion())
	for i, m := range s.Members {
		if features, ok := st.Supported[m.ID]; ok {
			s.Members[i].AppVersion = new(features.AppVersion())
		}
	}
}

// merge combines this member's status st with the status of each member. views and
// errs are in the order of st.Members; a view is valid if its error is nil. waited is how long the requests took.
func merge(st *cluster.Status, views []memberStatus, errs []error, waited time.Duration) ClusterStatus {
	out := ClusterStatus{
		Cluster: st.Cluster, ClusterID: st.ClusterID, Leader: st.Leader, Term: st.Term,
		Joint: st.Joint, From: st.Self.ID, Stage: st.Stage, Members: []MemberLine{}, Generation: st.Generation,
		Paused: st.Policy.Paused,
	}
	leader := st // the status that has Match and Progress
	for i := range views {
		if v := &views[i].Status; errs[i] == nil && leads(v) && v.Term >= out.Term {
			leader = v
			out.Leader, out.Term = v.Leader, v.Term
		}
	}
	out.Degraded = leader.Degraded
	var lags []cluster.MemberStatus
	for i, m := range st.Members {
		line := MemberLine{
			ID: m.ID, Name: m.Name, Role: m.Role, NodeRole: m.NodeRole, Leader: m.ID == out.Leader,
			PeerAddr: m.PeerAddr, ClientAddr: m.ClientAddr, Zone: m.Zone, Replaces: m.Replaces,
		}
		if line.Leader {
			out.LeaderName = m.Name
		}
		if p, ok := leader.Member(m.ID); ok {
			line.Match, line.Progress, line.Sent, line.Total = p.Match, p.Progress, p.Sent, p.Total
			line.DiskStalled, line.ApplyStalled, line.Inactive = p.DiskStalled, p.ApplyStalled, p.Inactive
			line.Lag = p.Lag
		}
		if v := &views[i]; errs[i] == nil {
			line.Term, line.Committed, line.Applied, line.First, line.LogBytes = v.Term, v.Committed, v.Applied, v.First, v.LogBytes
			line.Protection, line.Reasons = v.Protection, v.Reasons
			own, _ := v.Member(m.ID)
			line.Release = own.Release
			line.DiskStalled, line.ApplyStalled = max(line.DiskStalled, own.DiskStalled), max(line.ApplyStalled, own.ApplyStalled)
			if replicated.LagsLess(own.Lag, line.Lag) {
				line.Lag = own.Lag
			}
		} else {
			line.Err = errs[i].Error()
			if l := line.Lag; l != nil { // the leader's figure is from before the wait for this member
				line.Lag = &cluster.Lag{Seconds: math.Round((l.Seconds+waited.Seconds())*1000) / 1000, Unknown: l.Unknown}
			}
		}
		if line.Lag == nil && len(leader.Policy.VoterZones) > 0 && m.NodeRole.StoresData() {
			line.Lag = &cluster.Lag{Unknown: true}
		}
		if !leader.Policy.VotesIn(m.Zone) && m.Role == cluster.Voter {
			out.MovingTo = leader.Policy.VoterZones
		}
		lags = append(lags, cluster.MemberStatus{Member: m.Member, Lag: line.Lag})
		out.Members = append(out.Members, line)
	}
	out.Zones = replicated.Zones(lags)
	withData := slices.DeleteFunc(slices.Clone(out.Members), func(m MemberLine) bool { return !m.NodeRole.StoresData() })
	out.Protection.Clients = summarize(withData, func(p Protection) PortProtection { return p.Clients })
	out.Protection.Peers = summarize(out.Members, func(p Protection) PortProtection { return p.Peers })
	return out
}
