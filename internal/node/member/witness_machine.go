package member

import "github.com/musterhq/muster/statemachine"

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
