package typed

import (
	"bytes"
	"io"
	"log/slog"
	"maps"
	"math/big"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/statemachine"
)

// shallow is a state whose Clone copies the map, but not what its values refer to.
type shallow[T any] struct{ Records map[int]T }

func (s *shallow[T]) Clone() *shallow[T] { return &shallow[T]{maps.Clone(s.Records)} }

// testShallowClone checks that a change to a shared record reaches neither a snapshot nor a hash from before it.
func testShallowClone[T any](t *testing.T, record func() T, change func(T)) {
	t.Run(reflect.TypeFor[T]().String(), func(t *testing.T) {
		var log strings.Builder
		state, before := &shallow[T]{map[int]T{1: record()}}, &shallow[T]{map[int]T{1: record()}}
		opt := Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}
		m := cloningMachine[shallow[T], int, int]{holding(t, state, opt)}
		unchanged := saved(t, m.Capture())

		hash, captured := m.Summarize(), m.Capture()
		change(state.Records[1])
		if got, err := hash(); err != nil || got.Sum != stateHash(t, *before) {
			t.Errorf("the hash includes a later change, or has failed: %v", err)
		}
		if _, ok := captured.(statemachine.Hasher); ok {
			t.Error("the node would hash the clone")
		}
		wantError(t, captured.Save(io.Discard), statemachine.ErrUnsavable, "Clone shares memory that Apply changes")
		if !strings.Contains(log.String(), "Clone shares memory") {
			t.Errorf("the fault is not logged: %s", &log)
		}

		state.Records[1] = record()
		captured = m.Capture()
		change(state.Records[1])
		if !bytes.Equal(saved(t, captured), unchanged) {
			t.Error("the next snapshot includes a later change")
		}
	})
}

func TestChangeToMemoryThatCloneSharesIsCaught(t *testing.T) {
	type optional struct{ Limit *int }
	type container = listOf[int, inJSON]
	testShallowClone(t, func() *inner { return &inner{1} }, func(r *inner) { r.A++ })
	testShallowClone(t, func() []byte { return []byte("a") }, func(r []byte) { r[0]++ })
	testShallowClone(t, func() map[int]int { return numbers(1) }, func(r map[int]int) { r[1] = 0 })
	testShallowClone(t, func() *optional { return &optional{} }, func(r *optional) { r.Limit = new(0) })
	testShallowClone(t, func() big.Int { return *big.NewInt(1) }, func(r big.Int) { r.SetInt64(2) })
	testShallowClone(t, func() ring { return ring{slots: []int{1}} }, func(r ring) { r.slots[0]++ })
	testShallowClone(t, func() map[int]int { return numbers(0) }, func(r map[int]int) { r[1] = 0 })
	testShallowClone(t, func() *durationpb.Duration { return durationpb.New(1) }, func(r *durationpb.Duration) { r.Nanos++ })
	testShallowClone(t, func() (c container) { c.set(1); return c }, func(c container) { c.items.PushBack(2) })
}

// equalRing has only an Equal method, so no hash covers its content.
type equalRing struct{ ring }

func (r *equalRing) Equal(other *equalRing) bool { return reflect.DeepEqual(r.slots, other.slots) }

func TestCloneWithoutAFingerprintIsNotUsed(t *testing.T) {
	state := &shallow[*equalRing]{map[int]*equalRing{1: {ring{slots: []int{1}}}}}
	captured := cloningMachine[shallow[*equalRing], int, int]{holding(t, state, Options{})}.Capture()
	state.Records[1].slots[0]++
	if got, err := loadAs[shallow[*equalRing]](t, saved(t, captured), Options{}); err != nil || got.Records[1].slots[0] != 1 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestCloneMayShareRecordsThatAreReplaced(t *testing.T) {
	state := &shallow[*inner]{map[int]*inner{1: {1}}}
	m := cloningMachine[shallow[*inner], int, int]{holding(t, state, Options{})}
	captured := m.Capture()
	m.mu.Lock() // as Apply does; the snapshot must not wait for it
	defer m.mu.Unlock()
	state.Records[1] = &inner{2}
	if got, err := loadAs[shallow[*inner]](t, saved(t, captured), Options{}); err != nil || got.Records[1].A != 1 {
		t.Errorf("got %+v, %v", got, err)
	}
}

// Without the pause, the runtime would end the process: "concurrent map iteration and map write".
func TestSharedMapIsNotReadWhileApplyWritesIt(t *testing.T) {
	type nested = shallow[map[int]int]
	r := newReplica(t, func(s *nested, n int, _ Info) (int, error) { s.Records[1][n%100] = n; return 0, nil }, Options{})
	r.machine.contents.state.Records[1] = numbers(100)
	captured, done := cloningMachine[nested, int, int]{r.machine}.Capture(), make(chan struct{})
	go func() {
		defer close(done)
		_ = captured.Save(io.Discard) // fails unless it comes before the first command
	}()
	for i := range 2000 {
		r.machine.Apply(r.Encode(i, i))
	}
	<-done
}
