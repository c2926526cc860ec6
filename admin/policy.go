package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/units"
)

// PolicyAnswer is the response to GET /v1/policy.
type PolicyAnswer struct {
	Settings map[string]string `json:"settings"`       // by the keys of cluster.Policy; an empty value stands for the default
	Index    uint64            `json:"index"`          // the log index that this member has applied
	Size     int               `json:"size,omitempty"` // see [cluster.Status.Size]
}

// PolicyEdit is the body of POST /v1/policy.
type PolicyEdit struct {
	Settings map[string]string `json:"settings"` // the settings to change; an empty value restores the default
	Why      string            `json:"why,omitempty"`
}

// Policy returns the settings by which the cluster changes its members.
func (c *Client) Policy(ctx context.Context) (PolicyAnswer, error) {
	return Get[PolicyAnswer](ctx, c, "/v1/policy")
}

func (h *Handler) policy(context.Context, *http.Request) (any, error) {
	st := h.node.Status()
	if st.ClusterID.IsZero() {
		return nil, muster.ErrNotMember
	}
	out := PolicyAnswer{Settings: map[string]string{}, Index: st.Applied, Size: st.Size}
	for _, key := range cluster.PolicyKeys() {
		out.Settings[key] = st.Policy.Get(key)
	}
	return out, nil
}

// SetPolicy changes settings of the policy. See [muster.Node.SetPolicy].
func (c *Client) SetPolicy(ctx context.Context, edit PolicyEdit) (Done, error) {
	return c.Post(ctx, "/v1/policy", edit)
}

func (h *Handler) setPolicy(ctx context.Context, r *http.Request) (any, error) {
	var edit PolicyEdit
	if err := adminapi.ReadJSON(r, &edit); errors.Is(err, elements.ErrLimit) {
		return nil, err
	} else if err != nil || len(edit.Settings) == 0 {
		return nil, fmt.Errorf(`%w: want a JSON object with the settings to change, such as {"settings":{"target-voters":"5"}}`,
			muster.ErrConfig)
	}
	if err := elements.CheckSettings(edit.Settings, edit.Why); err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	policy, err := h.node.Status().Policy.Edited(edit.Settings) // needs no leader
	if err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if h.hasPolicy(ctx, edit.Settings) {
		return Done{Done: "the policy has these settings already", Warning: copiesWarning(h.node.Status().Members, policy)}, nil
	}
	if err := h.node.SetPolicy(ctx, edit.Settings, edit.Why); err != nil {
		return nil, fmt.Errorf("change the policy: %w", err)
	}
	text := event.PolicyChanged{Settings: edit.Settings}.Text()
	if edit.Settings["voter-zones"] != "" {
		text += "; `muster plan` shows the votes that still have to move, and what they wait for"
	}
	return Done{Done: text, Warning: copiesWarning(h.node.Status().Members, policy)}, nil
}

// hasPolicy reports whether the cluster is known to have these settings now, so the edit needs no log entry.
func (h *Handler) hasPolicy(ctx context.Context, settings map[string]string) bool {
	// While the cluster refuses writes, ReadIndex may block.
	if st := h.node.Status(); !st.Policy.Has(settings) || st.Degraded != nil && st.Degraded.Refused {
		return false
	}
	_, err := h.node.ReadIndex(ctx)
	return err == nil && h.node.Status().Policy.Has(settings)
}

// copiesWarning returns a warning if there are too few members for the setting min-copies, and otherwise "".
func copiesWarning(members []cluster.MemberStatus, p cluster.Policy) string {
	n := len(slices.DeleteFunc(slices.Clone(members), func(m cluster.MemberStatus) bool {
		return !m.NodeRole.StoresData() || !m.NodeRole.MayVote() || !p.VotesIn(m.Zone) || m.Wanted == cluster.Learner
	}))
	if n >= p.MinCopies {
		return ""
	}
	return fmt.Sprintf("min-copies is %d, but the cluster has only %s with data that may vote; "+
		"writes are refused until more members join, or you lower min-copies", p.MinCopies, units.Count(n, "member"))
}

// Plan returns the membership changes that the cluster would make next. See [muster.Node.Plan].
func (c *Client) Plan(ctx context.Context, suppose string) (event.Forecast, error) {
	return Get[event.Forecast](ctx, c, "/v1/plan"+query("if", suppose))
}

// plan returns the next membership change. Only the leader knows it, so other
// members pass the request on.
func (h *Handler) plan(ctx context.Context, r *http.Request) (any, error) {
	suppose := r.URL.Query().Get("if")
	forecast, err := h.node.Plan(ctx, suppose)
	if !errors.Is(err, muster.ErrNotLeader) {
		return forecast, err
	}
	st := h.node.Status()
	if st.ClusterID.IsZero() {
		return nil, muster.ErrNotMember
	}
	leader, ok := st.Member(st.Leader)
	if !ok || leads(st) || isSet(r, "forwarded") {
		return nil, fmt.Errorf("%w: only the leader knows the next membership change", muster.ErrNotLeader)
	}
	forecast, err = ask[event.Forecast](ctx, h, leader.Member, "/v1/plan?forwarded=1&if="+url.QueryEscape(suppose))
	if err != nil {
		return nil, fmt.Errorf("forward the request to the leader %s: %w", leader.Name, err)
	}
	return forecast, nil
}
