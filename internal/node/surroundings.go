package node

import (
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
)

// surroundings implements member.Config.Surroundings.
func (n *Node) surroundings() (s member.Surroundings) {
	if free, total, err := n.cfg.DiskSpace(); err == nil {
		s.Free, s.Total = free, total
	}
	for _, p := range n.tr.Peers() {
		if p.Refusal != nil && p.Refusal.Code == wire.RefusedRepairing {
			s.Repairing = append(s.Repairing, p.ID)
		}
	}
	return s
}
