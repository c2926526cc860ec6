package wire

import (
	"cmp"
	"fmt"

	"github.com/musterhq/muster/internal/clusterversion"
)

// MinProtocol and MaxProtocol are the lowest and the highest version of the protocol between members that this build
// speaks. Two members use the highest version that both speak.
//
// A message that the previous release can't read needs a new version, and a row in test/repo/formats_test.go. Send it
// only to a peer whose Hello has that version. Content that goes into the log needs a new cluster version instead.
const MinProtocol, MaxProtocol = 3, 3

// GenesisProtocol is the version in a [Genesis] record. It stays 1 as long as
// the record has the same form: founders of different releases must be able to
// accept the same record.
const GenesisProtocol = 1

// Incompatible explains why this node can't be in a cluster with the sender of h, or returns "" if it can. The text is
// shown on both nodes, so it calls this node by the given name.
func (h *Hello) Incompatible(name string) string {
	// Only Hello.Version distinguishes release 0.5.0 from 0.6.0.
	if clusterversion.IsBeforeBaseline(h.Version) {
		return fmt.Sprintf("%s runs release %.20s, but %s accepts only %s and later",
			h.Self.Name, h.Version, name, clusterversion.Baseline.Release())
	}
	if highest := max(h.Protocol, h.MaxProtocol); h.Protocol > MaxProtocol || highest < MinProtocol {
		return fmt.Sprintf("%s runs release %.20s with protocol versions %d to %d, but %s speaks %d to %d",
			h.Self.Name, cmp.Or(h.Version, "unknown"), h.Protocol, highest, name, MinProtocol, MaxProtocol)
	}
	return ""
}
