package member

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/statemachine"
)

// ErrOtherRole means that the data directory belongs to a node with another [cluster.NodeRole].
var ErrOtherRole = errors.New("the data directory belongs to a node with another role")

// CheckRole returns [ErrOtherRole] unless a node with the given role may start with this state. It must be called
// before the state machine is opened.
//
// A data node started on a witness's directory would serve an empty state, because that log has no commands. A witness
// started on a data node's directory would discard a copy of the data that the cluster relies on.
func (s *State) CheckRole(role cluster.NodeRole) error {
	blank := (s.Stage == "" || s.Stage == wire.Blank) && s.Restored == nil
	if blank || replicated.MayBecome(s.NodeRole, role) {
		return nil
	}
	if s.Restored != nil {
		return fmt.Errorf("%w: it was restored, but a %s must start with an empty one", ErrOtherRole, role)
	}
	return wording.Errorf("%w: %s, not %s; set {--role} to %[2]s. To change the role, remove this member from its cluster, "+
		"and let it join with an empty data directory", ErrOtherRole, s.NodeRole, role)
}

// CheckWitnessToken returns [ErrOtherRole] if the data directory was created with a different witness token. id is the
// ID of the node's witness token, or "" if it has none.
func (s *State) CheckWitnessToken(id string) error {
	switch {
	case s.Stage == "" || s.Stage == wire.Blank || s.WitnessToken == id:
		return nil
	case id == "":
		return wording.Errorf("%w: a witness with the witness token %s; set {--token-file} to that token", ErrOtherRole, s.WitnessToken)
	}
	return fmt.Errorf("%w: it was not created with this witness token; start with an empty data directory", ErrOtherRole)
}

// WitnessMachine is the state machine of a witness. It has no state, because a witness gets no commands.
type WitnessMachine struct{}

var _ statemachine.Machine = WitnessMachine{}

func (WitnessMachine) Open(string) (uint64, error)  { return 0, nil }
func (WitnessMachine) Checkpoint(string) error      { return nil }
func (WitnessMachine) Restore(string, uint64) error { return nil }
func (WitnessMachine) Durable() (uint64, error)     { return 0, nil }
func (WitnessMachine) Close() error                 { return nil }

// Apply implements statemachine.Machine.
func (WitnessMachine) Apply(_ uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	return make([]statemachine.Result, len(entries)), nil
}
