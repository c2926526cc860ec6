package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/replicated"
)

// Done is the response to a request that changed the cluster.
type Done struct {
	Done   string         `json:"done"` // what was done, for people
	ID     cluster.NodeID `json:"id,omitempty"`
	Leader cluster.NodeID `json:"leader,omitempty"`

	Warning string `json:"warning,omitempty"` // a consequence that the caller may not expect, for people
}

// find returns the member with the given name or ID. By ID it also finds a member that
// was added with MemberAdd and has not started yet.
func (h *Handler) find(nameOrID string) (cluster.MemberStatus, error) {
	st := h.node.Status()
	if st.ClusterID.IsZero() {
		return cluster.MemberStatus{}, muster.ErrNotMember
	}
	for _, m := range st.Members {
		if m.Name == nameOrID {
			return m, nil
		}
	}
	if id, err := cluster.ParseNodeID(nameOrID); err == nil {
		if m, ok := st.Known(id); ok {
			return m, nil
		}
		if slices.ContainsFunc(st.Announced, func(a cluster.Announced) bool { return a.ID == id }) {
			return cluster.MemberStatus{Member: cluster.Member{ID: id, Name: "the announced member"}}, nil
		}
	}
	return cluster.MemberStatus{}, fmt.Errorf("%w %q; `muster members` lists them", errNoSuchMember, nameOrID)
}

// Remove removes the member with the given name or ID for good. If belowMinimum is true, it ignores the
// policy's minimum number of voters. See [muster.Node.Remove].
func (c *Client) Remove(ctx context.Context, member string, belowMinimum bool) (Done, error) {
	return c.Post(ctx, "/v1/members/"+url.PathEscape(member)+"/remove"+minimumQuery(belowMinimum), nil)
}

func minimumQuery(below bool) string {
	if below {
		return "?below_floor=1"
	}
	return ""
}

func (h *Handler) remove(ctx context.Context, r *http.Request) (any, error) {
	m, err := h.find(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	// Refuse a name that two members share, such as a member and its replacement: a removal can't be undone.
	for _, other := range h.node.Status().Members {
		if other.Name == r.PathValue("id") && other.ID != m.ID {
			return nil, fmt.Errorf("%w: the members %s and %s are both named %s; use the ID that `muster members` shows",
				muster.ErrRefused, m.ID, other.ID, m.Name)
		}
	}
	remove := h.node.Remove
	if isSet(r, "below_floor") {
		remove = h.node.RemoveBelowFloor
	}
	if err := remove(ctx, m.ID); err != nil {
		return nil, fmt.Errorf("remove %s: %w", m.Name, err)
	}
	return Done{Done: fmt.Sprintf("%s (%s) was removed", m.Name, m.ID), ID: m.ID}, nil
}

// Promote makes the learner with the given name or ID a voter. See [muster.Node.Promote].
func (c *Client) Promote(ctx context.Context, member string) (Done, error) {
	return c.Post(ctx, "/v1/members/"+url.PathEscape(member)+"/promote", nil)
}

func (h *Handler) promote(ctx context.Context, r *http.Request) (any, error) {
	m, err := h.find(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	if err := h.node.Promote(ctx, m.ID); err != nil {
		return nil, fmt.Errorf("promote %s: %w", m.Name, err)
	}
	_, _ = h.node.ReadIndex(ctx) // this member may not have applied the change yet
	text := "%s (%s) may vote, as soon as the policy wants one more voter"
	if now, _ := h.node.Status().Member(m.ID); now.Role == cluster.Voter {
		text = "%s (%s) is a voter"
	}
	return Done{Done: fmt.Sprintf(text, m.Name, m.ID), ID: m.ID}, nil
}

// Leave is like [Client.Remove] for the member that gets the request.
func (c *Client) Leave(ctx context.Context, belowMinimum bool) (Done, error) {
	return c.Post(ctx, "/v1/leave"+minimumQuery(belowMinimum), nil)
}

func (h *Handler) leave(ctx context.Context, r *http.Request) (any, error) {
	self := h.node.Status().Self
	leave := h.node.Leave
	if isSet(r, "below_floor") {
		leave = h.node.LeaveBelowFloor
	}
	// The node stops when it has left, possibly before Leave returns. Then the error is
	// ErrRemoved.
	if err := leave(ctx); err != nil && !errors.Is(err, muster.ErrRemoved) {
		return nil, fmt.Errorf("leave: %w", err)
	}
	return Done{Done: fmt.Sprintf("%s (%s) has left the cluster", self.Name, self.ID), ID: self.ID}, nil
}

// Transfer transfers leadership to the voter with the given name or ID, or to the most up-to-date one if
// to is empty.
func (c *Client) Transfer(ctx context.Context, to string) (Done, error) {
	return c.Post(ctx, "/v1/transfer"+query("to", to), nil)
}

func (h *Handler) transfer(ctx context.Context, r *http.Request) (any, error) {
	var to cluster.NodeID // 0: the node chooses
	if name := r.URL.Query().Get("to"); name != "" {
		m, err := h.find(name)
		if err != nil {
			return nil, err
		}
		to = m.ID
	}
	if err := h.node.Transfer(ctx, to); err != nil {
		return nil, fmt.Errorf("transfer leadership: %w", err)
	}
	st := h.node.Status()
	leader, _ := st.Member(st.Leader)
	return Done{Done: fmt.Sprintf("%s leads in term %d", leader.Name, st.Term), Leader: st.Leader}, nil
}

// AbandonGenesis calls [muster.Node.AbandonGenesis] on the node that gets the request.
func (c *Client) AbandonGenesis(ctx context.Context, gone []string) (Done, error) {
	return c.Post(ctx, "/v1/abandon-genesis"+query("gone", strings.Join(gone, ",")), nil)
}

func (h *Handler) abandonGenesis(ctx context.Context, r *http.Request) (any, error) {
	gone := strings.FieldsFunc(r.URL.Query().Get("gone"), func(c rune) bool { return c == ',' })
	if err := h.node.AbandonGenesis(ctx, gone); err != nil {
		return nil, fmt.Errorf("abandon the genesis: %w", err)
	}
	self := h.node.Status().Self
	return Done{Done: fmt.Sprintf("%s (%s) has given up the genesis that it had accepted", self.Name, self.ID), ID: self.ID}, nil
}

// Approve allows one node at a peer address to join. The request may be repeated.
func (c *Client) Approve(ctx context.Context, peerAddr string) (Done, error) {
	return c.Post(ctx, "/v1/approve"+query("addr", peerAddr), nil)
}

// approvalWait is how long a request waits for its approval to be committed while the cluster refuses writes.
const approvalWait = 2 * time.Second

func (h *Handler) approve(ctx context.Context, r *http.Request) (any, error) {
	given := r.URL.Query().Get("addr")
	parsed, err := address.Parse(given)
	if err != nil || parsed.Host == "" {
		return nil, fmt.Errorf("%w: %q is not a peer address: want host:port, as `muster why` shows it", muster.ErrConfig, given)
	}
	addr := parsed.Lower().String()
	if d := h.node.Status().Degraded; d != nil && d.Refused {
		// The cluster has too few copies, so ReadIndex and commits may block until the new node has joined.
		// Skip ReadIndex, and wait only briefly for the approval to commit.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, approvalWait)
		defer cancel()
	} else if _, err := h.node.ReadIndex(ctx); err != nil {
		return nil, fmt.Errorf("approve %s: %w", addr, err)
	}
	st := h.node.Status()
	for _, m := range st.Members {
		if m.PeerAddr == addr {
			done := Done{Done: fmt.Sprintf("%s at %s is a member already", m.Name, addr), ID: m.ID}
			if !m.Connected {
				done.Warning = fmt.Sprintf("%s doesn't respond; if another node has its address, start that node with the name %[1]s "+
					"and an empty data directory, or run `muster remove %[1]s` and approve it again", m.Name)
			}
			return done, nil
		}
	}
	done := fmt.Sprintf("the node at %s may join", addr)
	for _, a := range st.Announced {
		if replicated.Expects(a, addr) {
			return Done{Done: done, ID: a.ID}, nil
		}
	}
	peerURL := "http://" + addr
	if h.cfg.PeerTLS {
		peerURL = "https://" + addr
	}
	a, err := h.node.Approve(ctx, peerURL)
	if errors.Is(err, muster.ErrApprovalHeld) {
		warning := muster.ErrApprovalHeld.Error() + "; if the leader changes or restarts before that, approve the node again"
		return Done{Done: done, ID: a.ID, Warning: warning}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("approve %s: %w", addr, err)
	}
	return Done{Done: done, ID: a.ID}, nil
}
