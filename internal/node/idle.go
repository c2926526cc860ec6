package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// errReplaced is the error that stops the placeholder node from [StartIdle] once the data directory is repaired.
var errReplaced = fmt.Errorf("%w: its repair has just finished", live.ErrNotMember)

// StartIdle starts a placeholder node that answers the program's calls while the data directory is being repaired. The
// node is in no cluster, and uses neither files nor the network. It runs the repair function, and stops when that
// returns. The function can call report to say what it is waiting for. After a successful repair, no Stopped event is
// emitted, because a real node has taken over.
func StartIdle(cfg Config, repair func(ctx context.Context, report func(event.Reason)) error) *Node {
	cfg.Listeners = nil
	n := newNode(cfg)
	n.idle, n.m = true, member.NewIdle(n.cfg.Config, runtime{n})
	n.scrubber.EmitPending()
	n.live.Go(n.loop)
	n.live.Go(n.deliverEvents)
	n.live.Go(func() { n.live.Stop(cmp.Or(repair(n.ctx, n.scrubber.ReportWait), errReplaced)) })
	go n.live.RunOwned(n.end)
	return n
}
