package wire

import "fmt"

// MinProtocol and MaxProtocol are the lowest and the highest version of the
// protocol between members that this build speaks. Two members use the highest
// version that both speak, and refuse each other with [RefusedProtocol] if
// there is none.
//
// A change that a member of the previous release can't read needs a new
// version. Add the version to the list below and to the table in
// test/repo/formats_test.go, and send the new content only to a peer whose connection
// has that version ([Hello.Agreed]). Content that goes into the log needs a
// feature instead; see [LibraryFeatures].
//
// Versions:
//   - 1: commit cfc75f0
//   - 2: followers report to their leader that their disk or state machine has
//     stalled ([Stall])
//   - 3: required features ([Require])
const MinProtocol, MaxProtocol = 1, 3

// GenesisProtocol is the version in a [Genesis] record. It stays 1 as long as
// the record has the same form: founders of different releases must be able to
// accept the same record.
const GenesisProtocol = 1

// Agreed returns the protocol version of a connection between this build and
// the sender of h: the highest one that both speak, or 0 if there is none.
func (h *Hello) Agreed() int {
	if h.Protocol > MaxProtocol || h.maxProtocol() < MinProtocol {
		return 0
	}
	return min(h.maxProtocol(), MaxProtocol)
}

// Protocols describes the protocol versions that the sender of h speaks.
func (h *Hello) Protocols() string { return describeProtocols(h.Protocol, h.maxProtocol()) }

// OwnProtocols describes the protocol versions that this build speaks.
func OwnProtocols() string { return describeProtocols(MinProtocol, MaxProtocol) }

// maxProtocol returns the highest version that the sender of h speaks. Old builds
// (commit cfc75f0) send Protocol but not MaxProtocol.
func (h *Hello) maxProtocol() int { return max(h.Protocol, h.MaxProtocol) }

func describeProtocols(lowest, highest int) string {
	if lowest == highest {
		return fmt.Sprintf("version %d", lowest)
	}
	return fmt.Sprintf("versions %d to %d", lowest, highest)
}
