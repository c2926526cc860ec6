package formation

import "github.com/musterhq/muster/internal/network/wire"

// A node with Config.OpenPorts must not found a cluster. But it may be a member that has lost its disk, and must then
// rejoin its cluster. So it looks for a cluster like any other node, and gives up only when it would found one.

// Forbidden reports whether this node must not found a cluster. A cluster whose genesis record this node has
// already accepted counts as existing. The ports of a restored node are checked when it starts.
func (f *Formation) Forbidden() bool {
	return len(f.cfg.OpenPorts) > 0 && f.d.Backup == "" && f.d.Stage != wire.Accepted
}

// refuseToFound is called in place of founding a cluster. It sets [Effects.Refused] if only [Formation.Forbidden]
// prevents the founding.
func (f *Formation) refuseToFound() {
	switch {
	case f.refuses, f.joinsOnly():
	case f.cfg.Mode == Single:
		f.refuses = true
	default:
		// Stay until the other founders have seen this node. They then refuse too, instead of waiting for it.
		_, problems := f.founders()
		f.refuses, f.refuseAt = len(problems) == 0, f.ticks+takeoverRetries*retryTicks
	}
	f.out.Refused = f.refuses && f.ticks >= f.refuseAt
}
