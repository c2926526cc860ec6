package node

import (
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/wait"
)

// logDescriptors logs the beginning of each shortage of file descriptors, until the node ends.
func (n *Node) logDescriptors() {
	for short := false; wait.Tick(n.ctx, 5*time.Second) == nil; {
		reasons := whyDescriptors(n.cfg.Descriptors)
		if len(reasons) > 0 && !short {
			n.log.Warn(reasons[0].Text)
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
