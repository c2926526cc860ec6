package mustertest

import (
	"compress/gzip"
	crand "crypto/rand"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"hash/maphash"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// memory is a state whose results show nothing of it.
type memory struct {
	Values map[string]string
	Order  []string
	spec   *memorySpec // shared by all instances, because reflect.DeepEqual can't compare functions
}

type memorySpec struct {
	value func(*memory) string // returns the value to store for a command; may be nil
	codec string
}

func (m *memory) Apply(command []byte) statemachine.Result {
	m.Values[string(command)] = "v"
	if m.spec.value != nil {
		m.Values[string(command)] = m.spec.value(m)
	}
	return nil
}

func (m *memory) Save(w io.Writer) error {
	switch m.spec.codec {
	case "gob":
		return gob.NewEncoder(w).Encode(m)
	case "gzip":
		z, _ := gzip.NewWriterLevel(w, gzip.HuffmanOnly) // the level is valid
		return errors.Join(gob.NewEncoder(z).Encode(m), z.Close())
	case "dated":
		return json.NewEncoder(w).Encode(map[string]any{"Values": m.Values, "Order": m.Order, "SavedAt": time.Now().Unix()})
	}
	return json.NewEncoder(w).Encode(m)
}

func (m *memory) Load(r io.Reader) (err error) {
	m.Values, m.Order = map[string]string{}, nil
	switch m.spec.codec {
	case "gzip":
		if r, err = gzip.NewReader(r); err != nil {
			return err
		}
		fallthrough
	case "gob":
		return gob.NewDecoder(r).Decode(m)
	}
	return json.NewDecoder(r).Decode(m)
}

func newMemory(codec string, value func(*memory) string) func() *memory {
	spec := &memorySpec{value: value, codec: codec}
	return func() *memory { return &memory{Values: map[string]string{}, spec: spec} }
}

func inMemory(codec string, value func(*memory) string) func() statemachine.Machine {
	create := newMemory(codec, value)
	return func() statemachine.Machine { return statemachine.InMemory(create()) }
}

// journalWith returns journals that append a value to each command.
func journalWith(value func(*memory) string) func() statemachine.Machine {
	return func() statemachine.Machine {
		return &faulty{apply: func(f *faulty, through uint64, es []statemachine.Entry) ([]statemachine.Result, error) {
			es = slices.Clone(es)
			for i := range es {
				es[i].Command = append(slices.Clip(es[i].Command), value(nil)...)
			}
			return f.Journal.Apply(through, es)
		}}
	}
}

// wantFault checks that a rule fails with a message that contains cause.
func wantFault(t *testing.T, name string, x MachineTest, cause string) {
	t.Helper()
	x.Command = func(i int) []byte { return fmt.Appendf(nil, "c%d", i) }
	w := &harness{MachineTest: x}
	err := w.run(t, rules[slices.IndexFunc(rules, func(r rule) bool { return r.name == name })])
	if err == nil || !strings.Contains(err.Error(), cause) {
		t.Errorf("%s: got %v, want an error with %q", name, err, cause)
	}
}

// quick skips a subtest unless it is one of the named ones, or tests run at full depth.
func quick(t *testing.T, names ...string) {
	if !slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(t.Name(), "/"+name) }) && !depth.Full() {
		t.Skip("runs at full depth")
	}
}

func unix(*memory) string { return fmt.Sprint(time.Now().Unix()) }

func TestClockIsFound(t *testing.T) {
	for name, create := range map[string]func() statemachine.Machine{
		"seconds":         inMemory("json", unix),
		"seconds in gob":  inMemory("gob", unix),
		"seconds in gzip": inMemory("gzip", unix),
		"seconds on disk": journalWith(unix),
		"nanoseconds":     inMemory("json", func(*memory) string { return fmt.Sprint(time.Now().UnixNano()) }),
		"weekday":         inMemory("json", func(*memory) string { return time.Now().Weekday().String() }),
		"year":            inMemory("json", func(*memory) string { return fmt.Sprint(time.Now().Year()) }),
		"expiry": func() statemachine.Machine {
			opened := time.Now()
			return inMemory("json", func(*memory) string { return fmt.Sprint(time.Since(opened) > time.Hour) })()
		},
		"with a goroutine that never ends": func() statemachine.Machine {
			if os.Getenv(reportVariable) != "" { // the first process checks for leaks
				go func() { select {} }()
			}
			return inMemory("json", unix)()
		},
	} {
		t.Run(name, func(t *testing.T) {
			quick(t, "year", "expiry", "seconds_on_disk")
			wantFault(t, "Clock", MachineTest{New: create}, "reads the clock")
		})
	}
}

// TestClockIsFoundWithoutABubble uses a machine that can't run in a bubble.
func TestClockIsFoundWithoutABubble(t *testing.T) {
	t.Parallel()
	requests := make(chan chan string)
	defer close(requests)
	go func() {
		for response := range requests {
			response <- unix(nil)
		}
	}()
	wantFault(t, "Clock", MachineTest{New: inMemory("json", func(*memory) string {
		response := make(chan string)
		requests <- response
		return <-response
	})}, "reads the clock")
}

func TestUnrepeatableStateIsFound(t *testing.T) {
	var counter atomic.Int64
	random := func(*memory) string { return fmt.Sprint(rand.Int()) }
	// orderOnce iterates over a map once, when the map has two keys.
	orderOnce := func(t *memory) string {
		if len(t.Values) == 2 {
			t.Order = slices.Collect(maps.Keys(t.Values))
		}
		return ""
	}
	for name, create := range map[string]func() statemachine.Machine{
		"math/rand":        inMemory("json", random),
		"crypto/rand":      inMemory("gob", func(*memory) string { return crand.Text() }),
		"random on disk":   journalWith(random),
		"global counter":   inMemory("gob", func(*memory) string { return fmt.Sprint(counter.Add(1)) }),
		"map order":        inMemory("json", orderOnce),
		"map order in gob": inMemory("gob", orderOnce),
		"counter that New resets": func() statemachine.Machine {
			counter.Store(0)
			return inMemory("json", func(*memory) string { return fmt.Sprint(counter.Add(1)) })()
		},
	} {
		t.Run(name, func(t *testing.T) {
			quick(t, "random_on_disk", "map_order_in_gob", "counter_that_New_resets")
			wantFault(t, "Repeatable", MachineTest{New: create}, "iteration order of a map")
		})
	}
}

// set saves its keys in an order that is constant, but different in each instance.
type set struct{ keys sync.Map }

func (s *set) Apply(command []byte) statemachine.Result {
	s.keys.Store(string(command), true)
	return nil
}

func (s *set) Save(w io.Writer) error {
	var keys []any
	for key := range s.keys.Range {
		keys = append(keys, key)
	}
	return json.NewEncoder(w).Encode(keys)
}

func (s *set) Load(r io.Reader) error {
	var keys []string
	err := json.NewDecoder(r).Decode(&keys)
	s.keys.Clear()
	for _, key := range keys {
		s.keys.Store(key, true)
	}
	return err
}

// stampedJournal adds a file to its checkpoints that is not part of the state.
type stampedJournal struct {
	Journal
	stamp func(*memory) string
}

func (j *stampedJournal) Checkpoint(dir string) error {
	return errors.Join(j.Journal.Checkpoint(dir), os.WriteFile(filepath.Join(dir, "stamp"), []byte(j.stamp(nil)), 0o600))
}

// TestVaryingCheckpointsAreNoFault checks correct machines whose equal states have different checkpoints.
func TestVaryingCheckpointsAreNoFault(t *testing.T) {
	for name, create := range map[string]func() statemachine.Machine{
		"gob":        inMemory("gob", nil),
		"gzip":       inMemory("gzip", nil),
		"dated":      inMemory("dated", nil),
		"sync.Map":   func() statemachine.Machine { return statemachine.InMemory(new(set)) },
		"dated file": func() statemachine.Machine { return &stampedJournal{stamp: unix} },
		"file with ID": func() statemachine.Machine {
			return &stampedJournal{stamp: func(*memory) string { return crand.Text() }}
		},
	} {
		t.Run(name, func(t *testing.T) {
			quick(t, "gob", "dated_file")
			TestMachine(t, MachineTest{New: create, Command: func(i int) []byte { return fmt.Appendf(nil, "c%d", i%2) }})
		})
	}
}

// hashing is a memory with a hash and captures. Its fault is one of those in
// TestOptionalInterfacesAreChecked, or "".
type hashing struct {
	*memory
	fault    string
	applied  int
	applying func() // if set, Apply calls it
}

var processSeed = maphash.MakeSeed()

func (h *hashing) Apply(command []byte) statemachine.Result {
	h.applied++
	if h.applying != nil {
		h.applying()
	}
	return h.memory.Apply(command)
}

func (h *hashing) Hash() (uint64, error) {
	text := fmt.Sprint(h.Values)
	switch h.fault {
	case "hash in map order":
		text = fmt.Sprint(slices.Collect(maps.Keys(h.Values)))
	case "hash is not restored":
		return uint64(h.applied), nil
	case "hash is constant":
		return 1, nil
	case "hash stops changing":
		return uint64(min(len(h.Values), 10)), nil
	case "hash is seeded":
		return maphash.String(processSeed, text), nil
	}
	sum := fnv.New64a()
	_, err := io.WriteString(sum, text)
	return sum.Sum64(), err
}

func (h *hashing) Capture() statemachine.Saver {
	c := &hashing{memory: &memory{Values: maps.Clone(h.Values), spec: h.spec}}
	switch h.fault {
	case "capture shares the map":
		c.Values = h.Values
	case "capture is incomplete":
		delete(c.Values, "c0")
		return c.memory
	case "capture has another hash":
		c.fault = "hash is constant"
	case "capture can't be written during Apply":
		e := exclusive{c, make(chan struct{})}
		h.applying = sync.OnceFunc(func() {
			select {
			case e.applying <- struct{}{}:
			case <-time.After(time.Second):
			}
		})
		return e
	}
	return c
}

// exclusive is a capture that fails if Apply begins shortly before or during Save.
type exclusive struct {
	statemachine.Saver
	applying chan struct{}
}

func (e exclusive) Save(w io.Writer) error {
	select {
	case <-e.applying:
		return errors.New("concurrent Apply")
	case <-time.After(time.Second):
		return e.Saver.Save(w)
	}
}

func newHashing(fault string) func() statemachine.Machine {
	create := newMemory("json", nil)
	return func() statemachine.Machine { return statemachine.InMemory(&hashing{memory: create(), fault: fault}) }
}

func TestOptionalInterfacesAreChecked(t *testing.T) {
	t.Run("no fault", func(t *testing.T) { TestMachine(t, MachineTest{New: newHashing("")}) })
	for _, x := range []struct{ fault, rule, cause string }{
		{"hash in map order", "HashDependsOnlyOnState", "iteration order"},
		{"hash is not restored", "HashDependsOnlyOnState", "after Restore"},
		{"hash is seeded", "Clock", "another process"},
		{"hash is constant", "HashShowsDifferences", "leaves out a part"},
		{"capture is incomplete", "CaptureRestores", "the states differ"},
		{"capture has another hash", "CaptureRestores", "its hash is"},
		{"capture shares the map", "CaptureIsIsolated", "written after later calls"},
	} {
		t.Run(x.fault, func(t *testing.T) { wantFault(t, x.rule, MachineTest{New: newHashing(x.fault)}, x.cause) })
	}
	t.Run("capture can't be written during Apply", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			wantFault(t, "CaptureIsIsolated", MachineTest{New: newHashing("capture can't be written during Apply")}, "concurrent Apply")
		})
	})
	t.Run("hash stops changing", func(t *testing.T) {
		state := func(m statemachine.Machine) (string, error) {
			dir := t.TempDir()
			err := m.Checkpoint(dir)
			return fmt.Sprint(mustReadSaved(dir).exact), err
		}
		wantFault(t, "HashShowsDifferences", MachineTest{New: newHashing("hash stops changing"), State: state}, "same hash")
	})
	t.Run("capture without a hash shares the map", func(t *testing.T) {
		create := newMemory("json", nil)
		wantFault(t, "CaptureIsIsolated", MachineTest{New: func() statemachine.Machine {
			return statemachine.InMemory(sharing{create()})
		}}, "written after later calls")
	})
}

// sharing is a memory that is its own capture.
type sharing struct{ *memory }

func (s sharing) Capture() statemachine.Saver { return s.memory }
