package admin

import (
	"context"
	"net/http"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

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

	// The next three fields hold the leader's explanations, because only the leader knows why members are or aren't
	// promoted or removed. The fields are empty if this node is the leader.
	Leader        string         `json:"leader,omitempty"` // its name
	LeaderReasons []event.Reason `json:"leader_reasons,omitempty"`
	LeaderErr     string         `json:"leader_err,omitempty"` // why its reasons are missing

	Survey *event.Survey `json:"survey,omitempty"` // the reasons of all other members
}

const whyPath = "/v1/why?cluster=1"

// Why returns what the node and all other members wait for.
func (c *Client) Why(ctx context.Context) (WhyAnswer, error) {
	return Get[WhyAnswer](ctx, c, whyPath)
}

func (h *Handler) why(ctx context.Context, r *http.Request) (any, error) {
	return Explain(ctx, h.node, isSet(r, "cluster")), nil
}

// Explain returns what n, a *muster.Node, waits for. If all is set, it also asks the other
// members, which takes up to about a second.
func Explain(ctx context.Context, n Node, all bool) WhyAnswer {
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
