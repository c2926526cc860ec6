package hashicorp_test

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// kv is a key-value FSM with commands of the form key=value. It keeps the entries that it gets, without a copy.
type kv struct {
	mu             sync.Mutex
	logs           []*raft.Log
	restores       int
	configurations []uint64
}

func (f *kv) Apply(log *raft.Log) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.logs = append(f.logs, log)
	return string(log.Data)
}

func (f *kv) StoreConfiguration(index uint64, _ raft.Configuration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.configurations = append(f.configurations, index)
}

func (f *kv) Snapshot() (raft.FSMSnapshot, error) {
	logs := f.applied()
	return persist(func(sink raft.SnapshotSink) error { return json.NewEncoder(sink).Encode(logs) }), nil
}

func (f *kv) Restore(r io.ReadCloser) error {
	defer r.Close()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.logs = nil
	f.restores++
	return json.NewDecoder(r).Decode(&f.logs)
}

func (f *kv) applied() []*raft.Log {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.logs)
}

// version is the value of a key, and the index of the command that set it.
type version struct {
	value string
	index uint64
}

// pairs returns the keys and their values. It fails the test unless the indexes rise and no term goes back.
func (f *kv) pairs(t *testing.T) map[string]version {
	t.Helper()
	pairs, last := map[string]version{}, new(raft.Log)
	for _, log := range f.applied() {
		if log.Index <= last.Index || log.Term < last.Term || log.Term == 0 {
			t.Fatalf("index %d of term %d follows index %d of term %d", log.Index, log.Term, last.Index, last.Term)
		}
		key, value, _ := strings.Cut(string(log.Data), "=")
		pairs[key], last = version{value, log.Index}, log
	}
	return pairs
}

func (f *kv) state() *kv { return f }

type persist func(raft.SnapshotSink) error

func (p persist) Persist(sink raft.SnapshotSink) error { return p(sink) }
func (p persist) Release()                             {}

// batchingKV is a kv that accepts only batches.
type batchingKV struct{ kv }

func (f *batchingKV) Apply(*raft.Log) any { panic("Apply of a BatchingFSM was called") }

func (f *batchingKV) ApplyBatch(logs []*raft.Log) []any {
	if len(logs) == 0 || len(logs) > 64 {
		panic("hashicorp/raft sends no such batch")
	}
	responses := make([]any, len(logs))
	for i, log := range logs {
		if log.Type == raft.LogCommand {
			responses[i] = f.kv.Apply(log)
		}
	}
	return responses
}

var fsms = map[string]func() raft.FSM{
	"FSM":         func() raft.FSM { return new(kv) },
	"BatchingFSM": func() raft.FSM { return new(batchingKV) },
}

func kvOf(m statemachine.Machine) *kv {
	return m.(*hashicorp.Machine).FSM().(interface{ state() *kv }).state()
}

func describe(m statemachine.Machine) (string, error) {
	b, err := json.Marshal(kvOf(m).applied())
	return string(b), err
}

// newCluster returns a muster cluster that is not started yet.
func newCluster(t *testing.T, founders int, fsm func() raft.FSM, opt *hashicorp.Options) *mustertest.Cluster {
	return mustertest.New(t, mustertest.Options{
		Founders: founders,
		Machine:  func(string) statemachine.Machine { return hashicorp.NewMachine(fsm(), opt) },
		State:    describe,
	})
}

func apply(t *testing.T, m *mustertest.Member, command string) hashicorp.Result {
	t.Helper()
	result, err := hashicorp.Apply(t.Context(), m.Node, []byte(command))
	if err != nil || result.Response != command {
		t.Errorf("Apply(%q) = %+v, %v", command, result, err)
	}
	return result
}
