package typed

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

func unchanged[S any](*S, int, Info) (int, error) { return 0, nil }

func newError[S any]() error {
	_, err := New(unchanged[S], nil)
	return err
}

type (
	inner    struct{ A int }
	tree     struct{ Left, Right *tree }
	badClone struct{}
	ownHash  struct{ Cache int }

	// opaque encodes its map in any order.
	opaque struct{ m map[int]int }
)

func (badClone) Clone() any            { return nil }
func (*ownHash) Hash() (uint64, error) { return 1, nil }

func (o *opaque) MarshalBinary() (data []byte, _ error) {
	for k, v := range o.m {
		data = fmt.Appendln(data, k, v)
	}
	return data, nil
}

func (o *opaque) UnmarshalBinary([]byte) error { return errors.ErrUnsupported }

func TestTypesThatWouldLoseDataAreRefused(t *testing.T) {
	type hidden struct{ a int }
	type twice struct {
		inner
		A int
	}
	type stamped struct {
		time.Time
		A int
	}
	type omitted struct {
		M map[int]int `json:",omitempty"`
	}
	_ = hidden{}.a
	_, command := New(func(*int, hidden, Info) (int, error) { return 0, nil }, nil)
	_, result := New(func(*int, int, Info) (any, error) { return 0, nil }, nil)
	_, option := New(unchanged[int], &Options{MaxKeys: -1})
	_, version := Start(t.Context(), muster.Config{AppVersion: 1}, unchanged[int], &Options{AppVersion: 2})
	for text, err := range map[string]error{
		"M[].a is not exported":    newError[struct{ M map[string]*hidden }](),
		"V[] is an interface":      newError[struct{ V []any }](),
		"JSON can't encode":        newError[struct{ F func() }](),
		"pointers as keys":         newError[map[*inner]int](),
		"same JSON name":           newError[twice](),
		"Clone() *typed.badClone":  newError[badClone](),
		"hidden.a is not exported": command,
		"{} is an interface":       result,
		"must not be negative":     option,
		"Config.AppVersion is 1":   version,
	} {
		if !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
	type fine struct {
		inner
		omitted
		Tree    tree
		Times   map[netip.Addr]time.Time
		Numbers map[uint8]*big.Int
		Raw     json.RawMessage
		Cache   any `json:"-" typed:"-"`
		Binary  opaque
		Keys    map[inner]big.Int
		Stamped stamped
		Omitted []omitted
	}
	if err := errors.Join(newError[fine](), newError[opaque](), newError[int](), newError[map[string][]byte]()); err != nil {
		t.Error(err)
	}
}

func numbers(n int) map[int]int {
	m := map[int]int{}
	for i := range n {
		m[i] = i
	}
	return m
}

func TestDifferentStatesHaveDifferentHashes(t *testing.T) {
	type state struct {
		inner
		B    int
		M    map[string]int
		L    []string
		P    *inner
		T    time.Time
		N    *big.Int
		F    float64
		Data []byte
	}
	seen := map[uint64]state{}
	for _, s := range []state{
		{}, {inner: inner{1}}, {B: 1}, {P: &inner{1}}, {F: 0.5}, {T: time.Unix(1, 0)}, {T: time.Unix(1, 1)}, {Data: []byte{0}},
		{M: map[string]int{"a": 0}}, {M: map[string]int{"a": 1, "b": 2}}, {M: map[string]int{"a": 2, "b": 1}},
		{L: []string{""}}, {L: []string{"a", "b"}}, {L: []string{"b", "a"}}, {N: big.NewInt(1)}, {N: big.NewInt(2)},
	} {
		hash := stateHash(t, s)
		if other, ok := seen[hash]; ok {
			t.Errorf("%+v and %+v have the same hash", s, other)
		}
		seen[hash] = s
	}
	if stateHash(t, opaque{map[int]int{1: 1}}) == stateHash(t, opaque{map[int]int{1: 2}}) {
		t.Error("a state that encodes itself is not hashed")
	}
}

func TestEqualStatesHaveEqualHashes(t *testing.T) {
	now := time.Now()
	for name, hashes := range map[string][2]uint64{
		"order of a map":     {stateHash(t, numbers(100)), stateHash(t, numbers(100))},
		"order of encoding":  {stateHash(t, opaque{numbers(100)}), stateHash(t, opaque{numbers(100)})},
		"nil and empty":      {stateHash(t, []int{}), stateHash(t, []int(nil))},
		"location of a time": {stateHash(t, now), stateHash(t, now.Round(0).UTC())},
		"own method":         {stateHash(t, ownHash{1}), stateHash(t, ownHash{2})},
	} {
		if hashes[0] != hashes[1] {
			t.Errorf("%s: the hashes differ", name)
		}
	}
}

func TestLargeStateIsHashedInPartUnlessItIsCloned(t *testing.T) {
	var log bytes.Buffer
	r := newReplica(t, unchanged[[]int], Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	state := make([]int, 2*pauseBudget)
	r.machine.contents.state = &state
	whole := &captured[[]int, int, int]{program: r.machine.program, contents: r.machine.contents}
	part, all := hashOf(t, r.Machine()), hashOf(t, whole)
	state[0]++
	if hashOf(t, r.Machine()) != part || hashOf(t, whole) == all {
		t.Error("want the first element only in the hash of a copy")
	}
	state[len(state)-1]++
	if hashOf(t, r.Machine()) == part || strings.Count(log.String(), "only a part") != 1 {
		t.Errorf("want the last element in the hash, and one warning; got %s", &log)
	}
	_, without := r.Machine().(statemachine.Capturer)
	_, with := newReplica(t, (*counts).apply, Options{}).Machine().(statemachine.Capturer)
	if without || !with {
		t.Errorf("the machine is a Capturer: %t without Clone, %t with it", without, with)
	}
}

// A client may repeat its request on a member with another version.
func TestDigestOfACommandIgnoresUnusedFields(t *testing.T) {
	type v2 struct {
		Cancel *struct{}
		At     time.Time
		A      int
	}
	if old := digestOf(t, inner{1}); old != digestOf(t, v2{A: 1}) || old == digestOf(t, v2{A: 1, Cancel: &struct{}{}}) {
		t.Error("the digest must change if and only if a new field is used")
	}
	if digestOf(t, big.NewInt(12)) == digestOf(t, big.NewInt(21)) {
		t.Error("the digest ignores the order of an encoding")
	}
}
