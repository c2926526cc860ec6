package formation

import (
	"cmp"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// A pin is a file outside the data directory that holds the ID of the node's
// cluster. It is written before the node is saved as a member, for founders and for
// nodes that join. So if a node has a pin but its data directory knows of no
// cluster, it has lost its disk, and it may have been a voter. Such a node
// neither promises nor founds. It joins the pinned cluster and no other.
//
// This prevents a second cluster even if the disks of all founders are wiped,
// as long as a pin is left. A cluster that has committed anything had a
// majority of its founders as members, each with a pin, and founding another
// one needs a promise from every seed. A founder that has only accepted a
// genesis has committed nothing and needs no pin. If a node crashes after
// writing its pin and before the Save, it still has the accepted genesis and
// continues with it, regardless of the pin.

// Pinned returns the ID of the only cluster that this node may join, or zero if there is no such restriction. The ID
// comes from the pin file, which records the node's cluster outside the data directory.
func (f *Formation) Pinned() cluster.ClusterID {
	if f.pinned() {
		return f.cfg.Pin
	}
	return cluster.ClusterID{}
}

func (f *Formation) pinned() bool {
	// A founder writes its pin file before it records its membership. If it crashes in between, it restarts with an
	// accepted genesis record, and must finish founding the pinned cluster instead of waiting to join it.
	return !f.done && !f.cfg.Pin.IsZero() && f.accepted == nil && !f.genesisUnreadable()
}

// explainOwnPin explains that this node has lost its disk, and can't reach its former cluster, named in the pin file.
func (f *Formation) explainOwnPin() []event.Reason {
	file := cmp.Or(f.cfg.PinPath, "the pin")
	reasons := []event.Reason{diagnose.Pinned(f.cfg.Pin, file)}
	for p := range f.allPeers() {
		switch kind := f.problemWith(p); {
		case p.live && p.inCluster(f.cfg.Cluster):
			reasons = append(reasons, p.about(diagnose.PinNamesAnotherCluster(p.describe(), p.hello.ClusterID, file)))
		case p.configured() && kind != noProblem && kind != whySeedsDiffer && kind != whyExpectDiffers:
			reasons = append(reasons, f.explain(kind, p))
		}
	}
	return reasons
}
