package sim

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/statemachine"
)

// command is a client's command for [registers], the simulation's simple state machine.
type command struct {
	Op    int          `json:"op"` // number of the operation
	Kind  history.Kind `json:"kind"`
	Key   string       `json:"key"`
	Value string       `json:"value"`
	Old   string       `json:"old,omitempty"`
	After int          `json:"after,omitempty"` // number of the previous operation of its batch, or 0
}

func (c command) encode() []byte {
	b, err := json.Marshal(c)
	if err != nil {
		panic(err) // plain data can always be encoded
	}
	return b
}

// registers is a state machine that keeps a few registers in memory. It writes them
// to disk from time to time, without a sync, as state machines may.
type registers struct {
	w     *World
	fs    *crashfs.FS
	dir   string
	state state
	every uint64 // entries between two writes to disk
	wrote uint64 // applied index at the last write
}

// state is the data of the register state machine, as it is stored in a snapshot.
type state struct {
	Applied uint64            `json:"applied"`
	Values  map[string]string `json:"values"`          // encoding/json sorts the keys
	Image   int               `json:"image,omitempty"` // number of the checkpoint, for a keyspace
}

var _ statemachine.Machine = (*registers)(nil)

const stateName = "registers"

// Open implements statemachine.Machine.
func (r *registers) Open(dir string) (uint64, error) {
	r.dir = dir
	r.state = state{Values: map[string]string{}}
	b, err := r.fs.ReadFile(filepath.Join(dir, stateName))
	if err == nil && len(b) > 0 {
		var s state
		if json.Unmarshal(b, &s) == nil && s.Values != nil { // otherwise the file was torn, and the log has everything
			r.state = s
		}
	}
	r.wrote = r.state.Applied
	return r.state.Applied, nil
}

// Apply implements statemachine.Machine.
func (r *registers) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	results := make([]statemachine.Result, len(entries))
	at := r.state.Applied
	for i, e := range entries {
		if e.Index < at || e.Index <= r.state.Applied || e.Index > through {
			return nil, fmt.Errorf("entry %d of a batch through %d after %d", e.Index, through, r.state.Applied)
		}
		at = e.Index
		var c command
		if err := json.Unmarshal(e.Command, &c); err != nil {
			return nil, err
		}
		results[i] = r.carryOut(c)
	}
	r.state.Applied = through
	if through-r.wrote >= r.every {
		r.wrote = through
		if err := r.write(filepath.Join(r.dir, stateName), false); err != nil {
			return nil, err
		}
	}
	return results, nil
}

func (r *registers) carryOut(c command) bool {
	if c.Kind == history.CAS && r.state.Values[c.Key] != c.Old {
		return false
	}
	r.state.Values[c.Key] = c.Value
	return true
}

// write replaces the named file with the current values of the registers.
func (r *registers) write(name string, sync bool) error {
	b, err := json.Marshal(r.state)
	if err != nil {
		return err
	}
	tmp := name + ".tmp"
	f, err := r.fs.Create(tmp)
	if err != nil {
		return err
	}
	if _, err = f.Write(b); err == nil && sync {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = r.fs.Rename(tmp, name)
	}
	if err == nil && sync {
		err = fsys.SyncDir(r.fs, r.dir)
	}
	return err
}

// Checkpoint implements statemachine.Machine.
func (r *registers) Checkpoint(dir string) error {
	return r.write(filepath.Join(dir, stateName), false)
}

// Restore implements statemachine.Machine.
func (r *registers) Restore(dir string, through uint64) error {
	b, err := r.fs.ReadFile(filepath.Join(dir, stateName))
	if err != nil {
		return err
	}
	var s state
	if err := json.Unmarshal(b, &s); err != nil {
		return err
	}
	if s.Applied > through {
		return fmt.Errorf("an image at %d holds entries through %d", through, s.Applied)
	}
	s.Applied = through
	r.state, r.wrote = s, through
	return r.write(filepath.Join(r.dir, stateName), true)
}

// Durable implements statemachine.Machine.
func (r *registers) Durable() (uint64, error) { return 0, nil }

// Close implements statemachine.Machine.
func (r *registers) Close() error { return nil }

// machineState is a state machine with extra methods for the simulation. It holds either registers or an
// etcd-compatible store.
type machineState interface {
	statemachine.Machine
	at() uint64                // applied index
	differs(t *checker) string // how its state differs from the model, or ""
	get(a *attempt) (ok bool)  // completes a read; false if the machine is closed
}

// newMachine returns the state machine for a new process.
func (n *node) newMachine(fs *crashfs.FS) machineState {
	if n.isWitness() {
		return witnessMachine{}
	}
	w := n.w
	r := registers{w: w, fs: fs, every: uint64(5 + w.rng.IntN(60))}
	if w.plan.keyspace {
		return newKeyspace(r)
	}
	return &r
}

func (r *registers) at() uint64 { return r.state.Applied }

func (r *registers) differs(t *checker) string {
	if !maps.Equal(r.state.Values, t.model.Values) {
		return fmt.Sprintf("%v, want %v", r.state.Values, t.model.Values)
	}
	return ""
}

func (r *registers) get(a *attempt) bool {
	a.op.Got = r.state.Values[a.op.Key]
	return true
}
