package containers

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shopspring/decimal"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// member is a state machine without a node.
type member[S any] struct {
	statemachine.Machine
	apply func(change func(*S)) // as a command
	read  func(func(*S))
}

func newMember[S any](t *testing.T, codec typed.Codec) member[S] {
	var changes []func(*S)
	r, err := typed.New(func(s *S, i int, _ typed.Info) (int, error) {
		defer func() {
			if p := recover(); p != nil {
				t.Error("panic:", p)
			}
		}()
		changes[i](s)
		return 0, nil
	}, &typed.Options{Codec: codec})
	check(t, err)
	return member[S]{Machine: r.Machine(), read: r.ReadStale, apply: func(change func(*S)) {
		changes = append(changes, change)
		i, index := len(changes)-1, uint64(len(changes))
		_, err := r.Machine().Apply(index, []statemachine.Entry{{Index: index, Command: r.Encode(i, i)}})
		check(t, err)
	}}
}

func (m member[S]) hash() (uint64, error) { return m.Machine.(statemachine.Hasher).Hash() }

// startAs returns a member whose state S embeds state.
func startAs[S any](t *testing.T) member[state] {
	m := newMember[S](t, map[string]typed.Codec{"gob": gobCodec{}}[program.encoding])
	adapt := func(call func(func(*S))) func(func(*state)) {
		return func(f func(*state)) { call(func(s *S) { f(any(s).(interface{ base() *state }).base()) }) }
	}
	return member[state]{m.Machine, adapt(m.apply), adapt(m.read)}
}

func start(t *testing.T) member[state] {
	switch {
	case program.encoding == "binary" && program.clone != "":
		return startAs[cloningBinaryState](t)
	case program.encoding == "binary":
		return startAs[binaryState](t)
	case program.clone != "":
		return startAs[cloningState](t)
	}
	return startAs[state](t)
}

func describe(m member[state]) (text string) {
	m.read(func(s *state) { text = s.describe() })
	return text
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func newRecord(random *rand.Rand, id int) *record {
	return &record{
		ID:    id,
		Due:   time.Unix(random.Int64N(1e9), 0).In(pick(random, time.UTC, time.FixedZone("", 4500))),
		Price: decimal.New(random.Int64N(30), -random.Int32N(3)),
		note:  pick(random, "", "a", "b"),
		Payload: pick(random, nil, &structpb.Struct{}, &structpb.Struct{Fields: map[string]*structpb.Value{
			"number": structpb.NewNumberValue(random.Float64()),
			"null":   structpb.NewNullValue(),
		}}),
	}
}

// filled returns a member whose data depends only on seed. The shape of its containers depends on history too.
// change is called for the last record.
func filled(t *testing.T, seed, history uint64, change func(*record)) member[state] {
	m, data, detours := start(t), rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 2+history))
	m.apply(func(s *state) {
		s.addContainer()
		if program.shared == "second" {
			s.addContainer()
		}
		if program.large {
			s.Padding = make([]int, 100_001)
		}
		var temporary []*record
		n := pick(data, 0, 1, 2, 7, 20)
		for i := range n + 1 {
			for j := range detours.IntN(3) {
				temporary = append(temporary, newRecord(detours, 3*i+j))
				s.add(temporary[len(temporary)-1])
			}
			if r := newRecord(data, 3*i+2); i < n {
				if i == n-1 {
					change(r)
				}
				s.add(r)
			}
		}
		for _, i := range detours.Perm(len(temporary)) {
			s.remove(temporary[i])
		}
	})
	return m
}

// save takes a snapshot. If the state has Clone, commands replace all records meanwhile.
func save(t *testing.T, m member[state], dir string) error {
	capturer, ok := m.Machine.(statemachine.Capturer)
	if !ok {
		return m.Checkpoint(dir)
	}
	captured, err := capturer.Capture()
	check(t, err)
	var saving sync.WaitGroup
	saving.Go(func() {
		if hasher, ok := captured.(statemachine.Hasher); ok {
			_, _ = hasher.Hash() // for the race detector
		}
		err = errors.Join(captured.Checkpoint(t.Context(), dir), captured.Close())
	})
	for range 3 {
		m.apply(func(s *state) {
			for _, r := range s.containers()[0].all() {
				s.remove(r)
				s.add(&record{ID: r.ID + 1000})
			}
		})
	}
	saving.Wait()
	return err
}

// eachVariant runs test for random variants of the program.
func eachVariant(t *testing.T, test func(t *testing.T, seed uint64)) {
	for seed := range depth.Pick[uint64](200, 2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		program = variant{
			library:  pick(random, "Google", "Tidwall", "Ordered", "RedBlack", "List", "SyncMap", "Ring", "Radix", "Atomic"),
			proof:    pick(random, "Equal", "Equal", "Hash", "Hash", "derived"),
			encoding: pick(random, "default", "gob", "binary"),
			shared:   pick(random, "", "map", "second"),
			loses:    pick(random, "", "", "", "", "", "", "note", "zone", "record"),
			clone:    pick(random, "", "", "", "shallow", "shallow", "deep", "note", "record", "sharing"),
			large:    random.IntN(40) == 0,
		}
		if program.proof == "derived" {
			program.shared = "map"
		}
		t.Run(fmt.Sprintf("%d %+v", seed, program), func(t *testing.T) { test(t, seed) })
	}
}

// isProven reports whether the encoding of the program keeps all values.
func (v variant) isProven() bool { return v.loses == "" }

func (v variant) keepsSharing() bool {
	return v.shared == "" || v.proof == "derived" || v.encoding == "binary"
}

func unchanged(*record) {}

// wantSameHash allows a program that loses data to have no hash, but not a wrong one.
func wantSameHash(t *testing.T, what string, a, b member[state]) {
	t.Helper()
	x, errA := a.hash()
	y, errB := b.hash()
	if err := errors.Join(errA, errB); err == nil && x != y || err != nil && program.isProven() {
		t.Errorf("%s: hashes %x and %x, error %v", what, x, y, err)
	}
}

func TestSnapshotIsCompleteOrRefused(t *testing.T) {
	eachVariant(t, func(t *testing.T, seed uint64) {
		m, dir := filled(t, seed, 0, unchanged), t.TempDir()
		want := describe(m)
		if err := save(t, m, dir); err != nil {
			named := strings.Contains(err.Error(), program.library+"."+program.proof) || strings.Contains(err.Error(), "ByID")
			if !errors.Is(err, statemachine.ErrUnsavable) || !named || program.isProven() && program.keepsSharing() {
				t.Fatal(err)
			}
			return
		}
		loaded := start(t)
		check(t, loaded.Restore(dir, 1))
		if got := describe(loaded); got != want {
			t.Fatalf("loaded:\n%s\nwant:\n%s", got, want)
		}
		wantSameHash(t, "after loading", filled(t, seed, 0, unchanged), loaded)
	})
}

func TestHashDependsOnlyOnTheData(t *testing.T) {
	changes := []func(*record){
		func(r *record) { r.note += "x" },
		func(r *record) { r.Due = r.Due.Add(1) },
		func(r *record) { r.Price = r.Price.Add(decimal.New(1, -9)) },
		func(r *record) {
			r.Payload = &structpb.Struct{Fields: map[string]*structpb.Value{"x": structpb.NewBoolValue(true)}}
		},
	}
	eachVariant(t, func(t *testing.T, seed uint64) {
		m := filled(t, seed, 0, unchanged)
		data := describe(m)
		_ = m.Checkpoint(t.TempDir()) // fills caches, even if it fails
		wantSameHash(t, "after another history, a read and a snapshot", m, filled(t, seed, 1, unchanged))
		if !program.isProven() || program.proof != "Hash" && (program.shared != "map" || seed%4 == 0) {
			return // only a Hash method covers the records in a container, and their unexported field
		}
		other := filled(t, seed, 0, changes[seed%4])
		x, errA := m.hash()
		y, errB := other.hash()
		check(t, errors.Join(errA, errB))
		if x == y && describe(other) != data {
			t.Errorf("change %d has not changed the hash", seed%4)
		}
	})
}
