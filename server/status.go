package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// ClusterStatus is the response to GET /v1/status?cluster=1, which `muster status`
// prints: the cluster as one member sees it, and each member's own status. Function
// merge fills it in from the [cluster.Status] of every member.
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
}

// MemberLine is one member in a [ClusterStatus].
type MemberLine struct {
	ID         cluster.NodeID `json:"id"`
	Name       string         `json:"name"`
	Role       cluster.Role   `json:"role"`
	Leader     bool           `json:"leader"`
	PeerAddr   string         `json:"peer_addr"`
	ClientAddr string         `json:"client_addr"`
	Zone       string         `json:"zone"`
	Replaces   cluster.NodeID `json:"replaces,omitempty"` // see cluster.Member
	Term       uint64         `json:"term"`
	Match      uint64         `json:"match"` // from the leader; 0 if the leader doesn't respond
	Committed  uint64         `json:"committed"`
	Applied    uint64         `json:"applied"`
	First      uint64         `json:"first"`
	LogBytes   int64          `json:"log_bytes"`
	Progress   string         `json:"progress,omitempty"`       // from the leader
	Sent       int64          `json:"snapshot_sent,omitempty"`  // bytes
	Total      int64          `json:"snapshot_total,omitempty"` // bytes
	Err        string         `json:"err,omitempty"`            // why the member's own status is missing

	// For how many milliseconds the member's disk or store has been stalled, according
	// to the member or the leader. See cluster.MemberStatus.
	DiskStalled  int64 `json:"disk_stalled_ms,omitempty"`
	ApplyStalled int64 `json:"apply_stalled_ms,omitempty"`

	// Inactive is for how many milliseconds the leader has seen no response or no progress.
	Inactive int64 `json:"inactive_ms,omitempty"`
}

// WhyAnswer is the response to GET /v1/why. The last four fields are set only with
// ?cluster=1.
type WhyAnswer struct {
	Node      string            `json:"node"` // its name
	ID        cluster.NodeID    `json:"id"`
	Cluster   string            `json:"cluster"` // its name
	ClusterID cluster.ClusterID `json:"cluster_id"`
	Stage     string            `json:"stage"`
	State     string            `json:"state"`
	Reasons   []event.Reason    `json:"reasons"`

	// The next three fields are about the reasons that the leader reports. Only the leader
	// knows why members are or aren't promoted or removed. They are empty if this node leads.
	Leader        string         `json:"leader,omitempty"` // its name
	LeaderReasons []event.Reason `json:"leader_reasons,omitempty"`
	LeaderErr     string         `json:"leader_err,omitempty"` // why its reasons are missing

	Survey *event.Survey `json:"survey,omitempty"` // the reasons of all other members
}

func (s *Server) serveStatus(w http.ResponseWriter, r *http.Request) {
	if isSet(r, "cluster") {
		writeJSON(w, http.StatusOK, s.ClusterStatus(r.Context()))
		return
	}
	writeJSON(w, http.StatusOK, s.node.Status())
}

func (s *Server) serveWhy(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, http.StatusOK, Explain(r.Context(), s.node, isSet(r, "cluster")))
}

// serveClusterView serves the cluster's status and reasons to the console. They share a
// response so that both come from the same member, even through a load balancer, and
// occupy only one of the browser's few connections.
func (s *Server) serveClusterView(w http.ResponseWriter, r *http.Request) {
	var view struct {
		Status ClusterStatus `json:"status"`
		Why    WhyAnswer     `json:"why"`
	}
	var group sync.WaitGroup
	group.Go(func() { view.Status = s.ClusterStatus(r.Context()) })
	view.Why = Explain(r.Context(), s.node, true)
	group.Wait()
	writeJSON(w, http.StatusOK, view)
}

func (s *Server) serveEvents(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, s.callbacks.events.latest())
}

// isSet reports whether a parameter of the query is present and neither 0 nor false.
func isSet(r *http.Request, name string) bool {
	v := r.URL.Query().Get(name)
	return v != "" && v != "0" && v != "false"
}

// Explains is the part of a *muster.Node that [Explain] uses.
type Explains interface {
	Status() *cluster.Status
	Why() []event.Reason
	Survey(ctx context.Context) event.Survey
}

// Explain returns what a node waits for. If all is set, it also asks the other
// members, which takes up to about a second.
func Explain(ctx context.Context, n Explains, all bool) WhyAnswer {
	st := n.Status()
	out := WhyAnswer{
		Node: st.Self.Name, ID: st.Self.ID, Cluster: st.Cluster, ClusterID: st.ClusterID,
		Stage: st.Stage, State: st.State, Reasons: append([]event.Reason{}, n.Why()...),
	}
	if !all {
		return out
	}
	survey := n.Survey(ctx)
	diagnose.Reconcile(st, out.Reasons, &survey)
	out.Survey = &survey
	if leader, ok := st.Member(st.Leader); ok && !leads(st) {
		out.Leader = leader.Name
		for _, m := range survey.Members {
			if m.ID == st.Leader {
				out.LeaderReasons, out.LeaderErr = m.Reasons, m.Err
			}
		}
	}
	return out
}

// leads reports whether a member is the leader according to its own status.
func leads(st *cluster.Status) bool { return st.Leader != 0 && st.Leader == st.Self.ID }

// ClusterStatus asks all other members for their status, which takes up to about a
// second.
func (s *Server) ClusterStatus(ctx context.Context) ClusterStatus {
	st := s.node.Status()
	views := make([]*cluster.Status, len(st.Members))
	errs := make([]error, len(st.Members))
	var group sync.WaitGroup
	for i, m := range st.Members {
		if m.ID == st.Self.ID {
			views[i] = st
			continue
		}
		group.Go(func() { views[i], errs[i] = s.askStatus(ctx, m.Member) })
	}
	group.Wait()
	return merge(st, views, errs)
}

// merge combines this member's status st with the status of each member. views and
// errs are in the order of st.Members; a view is nil if the member did not respond.
func merge(st *cluster.Status, views []*cluster.Status, errs []error) ClusterStatus {
	out := ClusterStatus{
		Cluster: st.Cluster, ClusterID: st.ClusterID, Leader: st.Leader, Term: st.Term,
		Joint: st.Joint, From: st.Self.ID, Stage: st.Stage, Members: []MemberLine{}, Generation: st.Generation,
		Paused: st.Policy.Paused,
	}
	leader := st // the status that has Match and Progress
	for _, v := range views {
		if v != nil && leads(v) && v.Term >= out.Term {
			leader = v
			out.Leader, out.Term = v.Leader, v.Term
		}
	}
	for i, m := range st.Members {
		line := MemberLine{
			ID: m.ID, Name: m.Name, Role: m.Role, Leader: m.ID == out.Leader,
			PeerAddr: m.PeerAddr, ClientAddr: m.ClientAddr, Zone: m.Zone, Replaces: m.Replaces,
		}
		if line.Leader {
			out.LeaderName = m.Name
		}
		if p, ok := leader.Member(m.ID); ok {
			line.Match, line.Progress, line.Sent, line.Total = p.Match, p.Progress, p.Sent, p.Total
			line.DiskStalled, line.ApplyStalled, line.Inactive = p.DiskStalled, p.ApplyStalled, p.Inactive
		}
		if v := views[i]; v != nil {
			line.Term, line.Committed, line.Applied, line.First, line.LogBytes = v.Term, v.Committed, v.Applied, v.First, v.LogBytes
			own, _ := v.Member(m.ID)
			line.DiskStalled, line.ApplyStalled = max(line.DiskStalled, own.DiskStalled), max(line.ApplyStalled, own.ApplyStalled)
		}
		if errs[i] != nil {
			line.Err = errs[i].Error()
		}
		out.Members = append(out.Members, line)
	}
	return out
}

func (s *Server) askStatus(ctx context.Context, m cluster.Member) (*cluster.Status, error) {
	st := &cluster.Status{}
	if err := s.askMember(ctx, m, "/v1/status", st); err != nil {
		return nil, err
	}
	if st.Self.ID != m.ID {
		return nil, fmt.Errorf("another node responds at %s: %s (%s)", m.ClientAddr, st.Self.Name, st.Self.ID)
	}
	return st, nil
}

// askMember sends a GET request to the client port of another member and decodes the
// response into v. An error that the member responds with is an [*Error].
func (s *Server) askMember(ctx context.Context, m cluster.Member, path string, v any) error {
	const maxBytes = 4 << 20
	if m.ClientAddr == "" {
		return fmt.Errorf("%s has no client address", m.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, s.peerTimeout)
	defer cancel()
	cfg, err := s.cfg.TLS.forClient()
	if err != nil {
		return err
	}
	url, dial := clientURL(m.ClientAddr)
	if dial == nil {
		dial = s.network.Dial
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+path, nil)
	if err != nil {
		return fmt.Errorf("invalid client address %s: %w", m.ClientAddr, err)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: cfg, DialContext: dial}}
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("no answer at %s: %w", m.ClientAddr, cause(err))
	}
	defer resp.Body.Close()
	body := json.NewDecoder(io.LimitReader(resp.Body, maxBytes))
	if resp.StatusCode != http.StatusOK {
		e := &Error{}
		if err := body.Decode(e); err == nil && e.Code != "" {
			return e
		}
		return fmt.Errorf("unexpected response at %s: %s", m.ClientAddr, resp.Status)
	}
	if err := body.Decode(v); err != nil {
		return fmt.Errorf("unexpected response at %s: %w", m.ClientAddr, err)
	}
	return nil
}

// clientURL returns the URL of a client port. If the port is a Unix socket, it also
// returns the function that connects to it.
func clientURL(addr string) (url string, dial func(context.Context, string, string) (net.Conn, error)) {
	scheme, file, _ := strings.Cut(addr, "://")
	switch scheme {
	case "unix":
		url = "http://localhost"
	case "unixs":
		url = "https://localhost"
	default:
		return cluster.URL(addr), nil
	}
	return url, func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", file)
	}
}

// cause returns the cause of a failed request, without the method, URL and address.
func cause(err error) error {
	var op *net.OpError
	var u *url.Error
	switch {
	case errors.As(err, &op) && op.Op == "dial":
		return op.Err
	case errors.As(err, &u):
		return u.Err
	}
	return err
}
