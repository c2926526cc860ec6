package node

import (
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/storage/datadir"
)

// CheckState returns compare.ErrWrong if this member's state is known to differ from the majority's.
func (n *Node) CheckState() error { return n.cfg.Guard.Check(n.cfg.Self.NodeID) }

// loadDiffers restores the saved verdict that this member's state differs from the majority's.
func (n *Node) loadDiffers() datadir.Differs {
	r, err := n.cfg.Dir.LoadDiffers(n.cfg.Self.NodeID, n.live.View().Status.Generation)
	if err != nil {
		n.log.Warn("can't read whether this member's state differs; it serves no data until it agrees with a majority", "err", err)
	}
	if r.Differs {
		n.cfg.Guard.SetWrong([]cluster.NodeID{n.cfg.Self.NodeID}, compare.Evidence{Index: r.Index, Keys: r.Keys, State: r.State})
	}
	return r
}

// runGuard runs the node's compare.Guard until the node stops, and keeps the file "differs" up to date.
// saved is the result of loadDiffers.
func (n *Node) runGuard(saved datadir.Differs) {
	warned := false
	save := func() {
		e, wrong := n.cfg.Guard.Evidence(n.cfg.Self.NodeID)
		r := datadir.Differs{
			Self:       n.cfg.Self.NodeID,
			Generation: n.live.View().Status.Generation,
			Differs:    wrong,
			Index:      e.Index,
			Keys:       e.Keys,
			State:      e.State,
		}
		if r == saved || !r.Differs && !saved.Differs {
			return
		}
		err := n.cfg.Dir.SaveDiffers(r)
		if err == nil {
			saved = r
		} else if !warned {
			n.log.Warn("can't record whether this member's state differs; trying again", "err", err)
		}
		warned = err != nil
	}
	defer save()
	n.cfg.Guard.Run(n.ctx, n, n.live.ElectionTimeout, n.log, save)
}
