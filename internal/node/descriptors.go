package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/wait"
)

// reserveDescriptors reserves file descriptors for this node. The reservation ends as soon as shutdown begins, so that
// shutdown can't hang waiting for a free descriptor.
func reserveDescriptors(node *live.State, pool *descriptors.Pool) {
	context.AfterFunc(node.Context(), pool.Join())
	node.Go(func() { logDescriptors(node, pool) })
}

// logDescriptors logs the beginning of each shortage of file descriptors, until the node ends.
func logDescriptors(node *live.State, pool *descriptors.Pool) {
	for short := false; wait.Tick(node.Context(), 5*time.Second) == nil; {
		reasons := whyDescriptors(pool)
		if len(reasons) > 0 && !short {
			node.Logger.Warn(reasons[0].Text)
		}
		short = len(reasons) > 0
	}
}

// whyDescriptors returns a reason if the process is short of file descriptors.
func whyDescriptors(pool *descriptors.Pool) (out []event.Reason) {
	s := pool.Shortage()
	switch {
	case s.Exhausted:
		out = append(out, diagnose.DescriptorsExhausted(s.Limit))
	case s.Clients:
		out = append(out, diagnose.DescriptorsForClients(s.Limit, s.Room))
	}
	if s.Strangers {
		out = append(out, diagnose.DescriptorsForPeers(s.Limit))
	}
	return out
}
