package node

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/wait"
)

func (n *Node) descriptors() *descriptors.Pool { return cmp.Or(n.cfg.Descriptors, descriptors.Process) }

// reserveDescriptors keeps file descriptors for this node until it begins to stop. From then on a worker
// no longer waits for a descriptor, so that the node can end.
func (n *Node) reserveDescriptors() {
	context.AfterFunc(n.ctx, n.descriptors().Join())
	n.spawn(n.logDescriptors)
}

// logDescriptors logs the beginning of each shortage of file descriptors, until the node ends.
func (n *Node) logDescriptors() {
	for short := false; wait.Sleep(n.ctx, 5*time.Second) == nil; {
		reasons := n.whyDescriptors()
		if len(reasons) > 0 && !short {
			n.log.Warn(reasons[0].Text)
		}
		short = len(reasons) > 0
	}
}

// whyDescriptors returns a reason if the process is short of file descriptors.
func (n *Node) whyDescriptors() (out []event.Reason) {
	s := n.descriptors().Shortage()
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
