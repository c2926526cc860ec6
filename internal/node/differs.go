package node

import "github.com/musterhq/muster/cluster"

// differsRecord is the content of the file "differs". It records whether the last comparison found that this member's
// state differs from the majority's, so that a restart doesn't make the member serve again.
type differsRecord struct {
	// The record is valid only while these two fields stay the same. A member from which an operator has re-formed the
	// cluster is right by definition.
	Self       cluster.NodeID `json:"self"`
	Generation uint64         `json:"generation"`

	Differs bool   `json:"differs"`
	Index   uint64 `json:"index,omitzero"` // see compare.Guard.Index
}

// CheckState returns compare.ErrWrong if this member's state is known to differ from the majority's.
func (n *Node) CheckState() error { return n.cfg.Guard.Check(n.cfg.Self.NodeID) }

// loadDiffers marks this member as wrong if it was so before this start. If the record is unreadable, the member counts
// as wrong too, because only a member that has differed has the file. The next comparison corrects that.
func (n *Node) loadDiffers() (r differsRecord) {
	if _, err := n.cfg.Dir.LoadDiffers(&r); err != nil {
		r = differsRecord{Differs: true}
		n.log.Warn("can't read whether this member's state differs; it serves no data until it agrees with a majority", "err", err)
	} else if !r.Differs || r.Self != n.cfg.Self.NodeID || r.Generation != n.live.View().Status.Generation {
		return differsRecord{}
	}
	n.cfg.Guard.SetWrong([]cluster.NodeID{n.cfg.Self.NodeID}, r.Index)
	return r
}

// runGuard runs the node's compare.Guard until the node stops, and keeps the file "differs" up to date.
// saved is the result of loadDiffers.
func (n *Node) runGuard(saved differsRecord) {
	warned := false
	save := func() {
		r := differsRecord{n.cfg.Self.NodeID, n.live.View().Status.Generation, n.CheckState() != nil, n.cfg.Guard.Index()}
		if r.Differs == saved.Differs && (!r.Differs || r.Index == saved.Index) {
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
