package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/outcome"
)

// errReplaced is the cause with which the placeholder node of [StartIdle] ends once the data directory is repaired.
var errReplaced = fmt.Errorf("%w: its repair has just finished", outcome.ErrNotMember)

// StartIdle starts a placeholder node that responds to the program's calls while the function repair mends the data
// directory. The node is in no cluster, uses neither files nor the network, and ends when repair returns. repair calls
// report to say what it waits for. If repair returns nil, the node emits no Stopped event, because another node has
// taken its place.
func StartIdle(cfg Config, repair func(ctx context.Context, report func(event.Reason)) error) *Node {
	cfg.Listeners = nil
	n := newNode(cfg)
	n.idle, n.m = true, member.NewIdle(n.cfg.Config, (*runtime)(n))
	n.scrubber.EmitPending()
	n.live.Go(n.loop)
	n.live.Go(n.deliverEvents)
	n.live.Go(func() { n.live.Stop(cmp.Or(repair(n.ctx, n.scrubber.ReportWait), errReplaced)) })
	go n.live.RunOwned(n.end)
	return n
}
