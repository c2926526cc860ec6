package event

import "fmt"

// DamageFound reports that a file in the data directory is damaged or missing. It is repeated
// when the node starts before the damage is repaired.
type DamageFound struct {
	Part string `json:"part"` // identity, state, peers, log, snapshot or machine
	Err  string `json:"err"`  // names the file
}

// Kind implements [Event].
func (DamageFound) Kind() string { return "damage_found" }

// Text implements [Event].
func (e DamageFound) Text() string { return "found damage in the data directory: " + e.Err }

// RepairMethod is how damage was repaired. The values are stable.
type RepairMethod string

// The methods of repair.
const (
	RepairRewritten RepairMethod = "rewritten" // the damaged files were replaced with new ones
	RepairRebuilt   RepairMethod = "rebuilt"   // the state was rebuilt from the member's own snapshot and log
	RepairFetched   RepairMethod = "fetched"   // another member has sent its snapshot
	RepairRejoined  RepairMethod = "rejoined"  // the node has joined its cluster under a new identity
)

// DamageRepaired reports that the damage of a [DamageFound] is repaired.
type DamageRepaired struct {
	Part   string       `json:"part"`
	Err    string       `json:"err"`
	Method RepairMethod `json:"method"`
}

// Kind implements [Event].
func (DamageRepaired) Kind() string { return "damage_repaired" }

// Text implements [Event].
func (e DamageRepaired) Text() string {
	how := "by replacing the files"
	switch e.Method {
	case RepairRebuilt:
		how = "from its own snapshot and log"
	case RepairFetched:
		how = "with a snapshot from another member"
	case RepairRejoined:
		how = "by joining under a new identity"
	}
	return fmt.Sprintf("this node has repaired damage in %q %s", e.Part, how)
}
