package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// Ask sends a request to the Answer function of a member and returns the response; see
// muster.Node.Ask.
func (n *Node) Ask(ctx context.Context, to cluster.NodeID, question []byte) ([]byte, error) {
	v := n.live.View()
	switch {
	case n.ctx.Err() != nil:
		return nil, n.live.StoppedErr()
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case !v.InCluster():
		return nil, live.ErrNotMember
	case len(question) > wire.MaxQuestion:
		return nil, fmt.Errorf("%w: the request has %d bytes, but the limit is %d",
			live.ErrTooLarge, len(question), wire.MaxQuestion)
	case to == v.Status.Self.ID:
		answer, err := n.answerResult(to, n.answerQuestion(ctx, to, question))
		return answer, live.WithContext(ctx, err)
	}
	answer, err := n.askPeer(ctx, to, question)
	return answer, live.WithContext(ctx, err)
}

func (n *Node) askPeer(ctx context.Context, to cluster.NodeID, question []byte) ([]byte, error) {
	// Once the request was sent, the peer may have acted on it. A missing response is then an unknown outcome.
	a, sent, err := n.tr.Ask(ctx, to, question)
	switch {
	case err == nil:
		return n.answerResult(to, a)
	case errors.Is(err, transport.ErrClosed):
		if sent {
			return nil, fmt.Errorf("%w: %w", live.ErrUnknownOutcome, n.live.StoppedErr())
		}
		return nil, n.live.StoppedErr()
	case sent:
		return nil, fmt.Errorf("%w: %w", live.ErrUnknownOutcome, err)
	case errors.Is(err, transport.ErrNoPeer):
		return nil, fmt.Errorf("%w: %s is not a member of this cluster", live.ErrRefused, to)
	}
	return nil, fmt.Errorf("%w: %w", live.ErrUnreachable, err)
}

// answerResult converts a member's answer to the body or error that Ask returns. The
// ID names that member in errors.
func (n *Node) answerResult(by cluster.NodeID, a wire.Answer) ([]byte, error) {
	switch a.Verdict {
	case wire.Answered:
		return a.Body, nil
	case wire.Declined:
		return nil, fmt.Errorf("%w: %s", live.ErrRefused, strings.TrimPrefix(string(a.Body), live.ErrRefused.Error()+": "))
	case wire.Busy:
		return nil, fmt.Errorf("%w: %s: %s", live.ErrOverloaded, by, a.Body)
	}
	return nil, n.cfg.AnswerError(by, string(a.Body))
}

// Question implements transport.Handler.
func (n handler) Question(ctx context.Context, peer wire.Hello, question []byte) (a wire.Answer) {
	v := n.live.View()
	r := v.CheckPeer(peer, true) // check again: the peer may have been removed since it connected
	switch {
	case r != nil:
		return declined(r.Reason)
	case !v.InCluster() || peer.ClusterID != v.Status.ClusterID:
		return declined("only members of the same cluster may ask")
	case !n.awaitListed(ctx, peer):
		return wire.Answer{Verdict: wire.Busy, Body: []byte(wire.NotListed)}
	case peer.Self.WitnessToken != "":
		return n.answerWitness(question)
	}
	n.callbacks.answering.Add(1)
	defer n.callbacks.answering.Add(-1)
	n.live.RunOwned(func() { a = n.answerQuestion(ctx, peer.Self.NodeID, question) })
	return a
}

// answerWitness responds to a request from an untrusted witness, one that joined with a witness token. It serves only
// the status request of package admin, and doesn't call Config.Answer, which might reveal data.
func (n *Node) answerWitness(question []byte) wire.Answer {
	if len(question) == 0 || string(question[1:]) != "/v1/status" {
		return wire.Answer{Verdict: wire.Failed, Body: []byte("a witness may ask only for the status; use a member with data")}
	}
	body, _ := json.Marshal(map[string]any{"body": n.Status()}) // never fails
	return wire.Answer{Verdict: wire.Answered, Body: body}
}

// awaitListed reports whether the peer is a member. It waits for up to an election timeout, because
// this member may not have applied the entry that added the peer.
func (n *Node) awaitListed(ctx context.Context, peer wire.Hello) bool {
	return n.live.WaitUpTo(ctx, n.live.ElectionTimeout, func(v *member.View) bool { return v.Lists(peer) }) == nil
}

// answerQuestion calls the Answer function of this node.
func (n *Node) answerQuestion(ctx context.Context, from cluster.NodeID, question []byte) wire.Answer {
	if n.cfg.Answer == nil {
		return declined("this member answers no questions")
	}
	body, err := n.cfg.Answer(ctx, from, question)
	switch {
	case errors.Is(err, live.ErrRefused):
		return declined(err.Error())
	case err != nil:
		return wire.Answer{Verdict: wire.Failed, Body: []byte(err.Error())}
	}
	return wire.Answer{Verdict: wire.Answered, Body: body}
}

func declined(why string) wire.Answer { return wire.Answer{Verdict: wire.Declined, Body: []byte(why)} }
