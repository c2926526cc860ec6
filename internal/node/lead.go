package node

import (
	"context"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// termKey is the context key for the term to which proposals are restricted. The key includes the node, because a
// program may pass the same context to a node of another cluster.
type termKey struct{ node *Node }

// Lead calls work once in each term in which this node leads; see muster.Node.Lead.
func (n *Node) Lead(ctx context.Context, work func(ctx context.Context, term uint64)) error {
	if n.callbacks.inApplier() {
		return live.ErrInApplier
	}
	var last, term uint64
	for {
		if err := n.live.Wait(ctx, func(v *member.View) bool { term = n.workingTerm(v); return term > last }); err != nil {
			return err
		}
		n.leadTerm(ctx, term, work)
		// A member whose state differs may remain the leader. Its work starts again if it later agrees with the majority.
		if n.CheckState() == nil {
			last = term
		}
	}
}

// workingTerm returns the current term if this node is the leader and may work from its state, and 0 otherwise.
func (n *Node) workingTerm(v *member.View) uint64 {
	if n.CheckState() != nil {
		return 0
	}
	return live.LedTerm(v)
}

func (n *Node) leadTerm(ctx context.Context, term uint64, work func(context.Context, uint64)) {
	// Tag the context with the term. The context is canceled only shortly after the term ends, and without the tag, a
	// command proposed in between would be forwarded to the next leader.
	ctx, stop := wait.Go(context.WithValue(ctx, termKey{n}, term), func(ctx context.Context) {
		_ = n.live.Wait(ctx, func(v *member.View) bool { return n.workingTerm(v) != term }) // an error ends the work too
	})
	defer stop()
	// Apply all entries of earlier terms before calling work, which would otherwise act on stale state. On a leader,
	// ReadIndex fails only if the term or the node has ended, so no retry is needed.
	if _, err := n.ReadIndex(ctx); err == nil && ctx.Err() == nil && n.CheckState() == nil {
		work(ctx, term)
	}
}
