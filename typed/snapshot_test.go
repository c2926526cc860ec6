package typed

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// holding returns a machine with the state.
func holding[S any](t testing.TB, state *S, opt Options) *machine[S, int, int] {
	m := newReplica(t, unchanged[S], opt).machine
	m.contents.state = state
	return m
}

func loadAs[S any](t testing.TB, snapshot []byte, opt Options) (*S, error) {
	m := newReplica(t, unchanged[S], opt).machine
	err := m.Load(bytes.NewReader(snapshot))
	return m.contents.state, err
}

func wantError(t *testing.T, err, is error, text string) {
	t.Helper()
	if err == nil || is != nil && !errors.Is(err, is) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %v with %q", err, is, text)
	}
}

type (
	ownedAddr struct {
		netip.Addr
		Owner string
	}
	// level refuses to decode its zero value.
	level int
)

func (l level) MarshalText() ([]byte, error) { return bytes.Repeat([]byte("+"), int(l)), nil }

func (l *level) UnmarshalText(text []byte) error {
	if *l = level(len(text)); *l == 0 {
		return errors.New("no level")
	}
	return nil
}

// wantKept checks that a snapshot keeps the state and its hash.
func wantKept[S any](t *testing.T, state S) {
	t.Helper()
	got, err := decodeAs[S](t, saved(t, captureOf(t, &state, Options{})), Options{})
	if err != nil || !reflect.DeepEqual(*got, state) || stateHash(t, *got) != stateHash(t, state) {
		t.Errorf("got %+v, %v; want %+v", *got, err, state)
	}
}

func TestValuesThatJSONChangesAreKept(t *testing.T) {
	lease, cycle := ownedAddr{netip.MustParseAddr("10.0.0.1"), "a"}, new(tree)
	cycle.Left, cycle.Right = cycle, cycle
	wantKept(t, struct{ Raw json.RawMessage }{})
	wantKept(t, struct{ Raw json.RawMessage }{[]byte("{")})
	wantKept(t, struct{ Raw json.RawMessage }{[]byte("[ ]")})
	wantKept(t, struct{ Leases []ownedAddr }{[]ownedAddr{lease}})
	wantKept(t, lease)
	wantKept(t, struct{ Level level }{})
	wantKept(t, struct{ Level level }{-1})
	wantKept(t, struct{ Ratio float64 }{math.Inf(1)})
	wantKept(t, struct{ Names map[string]int }{map[string]int{"\xff": 1, "\xfe": 2}})
	wantKept(t, struct{ P *[]int }{new([]int)})
	wantKept(t, struct{ A, B *string }{&lease.Owner, &lease.Owner})
	wantKept(t, struct{ Root *tree }{cycle})
}

func TestHashesNoticeWhatJSONHides(t *testing.T) {
	a, b := []ownedAddr{{Owner: "a"}}, []ownedAddr{{Owner: "b"}}
	if stateHash(t, a) == stateHash(t, b) || digestOf(t, a) == digestOf(t, b) {
		t.Error("the field beside an embedded one is not hashed")
	}
	if stateHash(t, json.RawMessage(nil)) == stateHash(t, json.RawMessage("null")) {
		t.Error("nil and null have the same hash")
	}
}

// queue encodes itself, but leaves out the field forgotten.
type queue struct {
	mu        sync.Mutex
	items     []byte
	forgotten int
	cache     []int `typed:"-"`
}

func (q *queue) MarshalBinary() ([]byte, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return bytes.Clone(q.items), nil
}

// UnmarshalBinary loses items that are 0.
func (q *queue) UnmarshalBinary(data []byte) error {
	q.items = bytes.ReplaceAll(data, []byte{0}, nil)
	return nil
}

type equalQueue struct{ queue }

func (q *equalQueue) Equal(other *equalQueue) bool { return len(q.items) == len(other.items) }

func TestOwnEncodingIsVerified(t *testing.T) {
	q := &equalQueue{queue{cache: []int{1}}}
	m := captureOf(t, &q.queue, Options{})
	q.items = []byte{1}
	saved(t, m)
	q.forgotten = 1
	wantError(t, m.Save(io.Discard), statemachine.ErrUnsavable, "forgotten: ")
	saved(t, captureOf(t, q, Options{}))
	q.forgotten = 0
	q.items = []byte{1, 0}
	wantError(t, m.Save(io.Discard), statemachine.ErrUnsavable, "items: ")

	wantError(t, captureOf(t, new(opaque), Options{}).Save(io.Discard), statemachine.ErrUnsavable, "unsupported")
	zero := captureOf(t, &struct{ P *int }{new(0)}, Options{Codec: gobCodec{}})
	wantError(t, zero.Save(io.Discard), statemachine.ErrUnsavable, "P: ")
}

type failingWriter struct{}

func (failingWriter) Write([]byte) (int, error) { return 0, io.ErrShortWrite }

// The node must see a failure of its disk as such.
func TestErrorOfTheWriterIsNotUnsavable(t *testing.T) {
	if err := holding(t, new(numbers(100_000)), Options{}).Save(failingWriter{}); err != io.ErrShortWrite {
		t.Error(err)
	}
}

type careless struct {
	Old, New map[int]int
	Divisor  int
}

func (c *careless) Clone() *careless {
	return &careless{Old: maps.Clone(c.Old), Divisor: 1 / c.Divisor}
}
func (c *careless) Hash() uint64 { return uint64(1 / c.Divisor) }

func TestFaultyCloneOrHashLosesNothingAndStopsNobody(t *testing.T) {
	state := &careless{Old: numbers(2 * cloneSample), New: numbers(1)}
	m := cloningMachine[careless, int, int]{holding(t, state, Options{})}
	_, err := m.Hash()
	wantError(t, err, statemachine.ErrUnsavable, "panic")
	wantError(t, m.Capture().Save(io.Discard), statemachine.ErrUnsavable, "panic")
	state.Divisor = 1
	for range 2 { // before and after the fault is known
		if got, err := loadAs[careless](t, saved(t, m.Capture()), Options{}); err != nil || !reflect.DeepEqual(got, state) {
			t.Errorf("got %v, %v", got.New, err)
		}
	}
}

// A member compares its hash with the one from before its restart.
func TestHashIgnoresUnusedAndRenamedFields(t *testing.T) {
	type v2 struct {
		Renamed []int `json:"L"`
		Addr    netip.Addr
		More    map[int]int
	}
	l := slices.Repeat([]int{1}, 2*pauseBudget)
	if stateHash(t, struct{ L []int }{l}) != stateHash(t, v2{Renamed: l, More: map[int]int{}}) {
		t.Error("the hashes differ")
	}
}

func TestHashVisitsSharedValuesOnce(t *testing.T) {
	top := new(tree)
	for range 200 {
		top = &tree{top, top}
	}
	if _, err := captureOf(t, top, Options{}).program.hashState(top, unlimited); err != nil {
		t.Error(err)
	}
}

func TestCodecThatIgnoresMuchDataIsNoticedInFormat1(t *testing.T) {
	opt := Options{Codec: gobCodec{}}
	v1 := savedIn(t, format1, captureOf(t, &leasesV1{map[string]string{"a": strings.Repeat("b", 200)}, 7}, opt))
	_, err := loadAs[poolsV2](t, v1, opt)
	wantError(t, err, nil, "the codec has ignored")
}

type (
	leasesV1 struct {
		Leases map[string]string
		Next   int
	}
	poolsV2 struct {
		Pools map[string]map[string]string
		Next  int
	}
)

func toPools(old *leasesV1, s *poolsV2) error {
	s.Pools["default"], s.Next = old.Leases, old.Next
	return nil
}

func TestDataWithoutAPlaceIsRefusedOrMigrated(t *testing.T) {
	for _, c := range []struct {
		format int
		codec  Codec
	}{{format1, nil}, {format2, nil}, {format2, gobCodec{}}} {
		v1 := savedIn(t, c.format, captureOf(t, &leasesV1{map[string]string{"a": "b"}, 7}, Options{AppVersion: 1, Codec: c.codec}))
		for version := range 3 {
			got, err := loadAs[poolsV2](t, v1, Options{AppVersion: version, Codec: c.codec})
			if wantError(t, err, nil, "Leases: "); got.Next != 0 {
				t.Error("a refused snapshot has changed the state")
			}
		}
		opt := Options{AppVersion: 2, Codec: c.codec, Migration: Migrate(1, toPools)}
		pools, err := loadAs[poolsV2](t, v1, opt)
		if err != nil || pools.Pools["default"]["a"] != "b" {
			t.Errorf("%+v: got %+v, %v", c, pools, err)
		}
		v2 := savedIn(t, c.format, captureOf(t, pools, opt))
		opt.AppVersion = 3
		opt.Migration = opt.Migration.Then(Migrate(2, func(old *poolsV2, s *string) error { *s = fmt.Sprint(*old); return nil }))
		for _, snapshot := range [][]byte{v1, v2} {
			if got, err := decodeAs[string](t, snapshot, opt); err != nil || *got != "{map[default:map[a:b]] 7}" {
				t.Errorf("%+v: got %s, %v", c, *got, err)
			}
		}
	}
}

func TestDroppedFieldIsDiscarded(t *testing.T) {
	type v2 struct {
		Leases Dropped `json:",omitzero"`
		Next   int
	}
	for _, format := range []int{format1, format2} {
		got, err := decodeAs[v2](t, savedIn(t, format, captureOf(t, &leasesV1{map[string]string{"a": "b"}, 7}, Options{})), Options{})
		if err != nil || got.Next != 7 {
			t.Fatalf("got %+v, %v", got, err)
		}
		if back, err := decodeAs[leasesV1](t, savedIn(t, format, captureOf(t, got, Options{})), Options{}); err != nil || back.Leases == nil {
			t.Errorf("the earlier version got %+v, %v", back, err)
		}
	}
}

func TestUnusableMigrationsAreRefused(t *testing.T) {
	_, err := New(unchanged[poolsV2], &Options{AppVersion: 1, Migration: Migrate(1, toPools)})
	wantError(t, err, muster.ErrConfig, "less than 1")
	_, err = New(unchanged[int], &Options{AppVersion: 2, Migration: Migrate(1, toPools)})
	wantError(t, err, muster.ErrConfig, "converts to typed.poolsV2")
	wantError(t, newError[struct{ Old Dropped }](), muster.ErrConfig, "omitzero")
}

func TestCommandWithAFieldThatDecodesItselfIsCheckedForUTF8(t *testing.T) {
	type command struct {
		Addr  netip.Addr
		Owner string
	}
	p := programOf[int, command](t, Options{})
	wantError(t, p.encodeCommand(new(envelope), &command{Owner: "\xff"}), nil, "Owner: a string is not valid UTF-8")
}

// jsonCodec silently replaces invalid UTF-8 with U+FFFD, so the members would apply a changed command.
type jsonCodec struct{}

func (jsonCodec) Marshal(v any) ([]byte, error)      { return json.Marshal(v) }
func (jsonCodec) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }

func TestCommandWithInvalidUTF8IsRefused(t *testing.T) {
	type command struct{ Owner string }
	for _, codec := range []Codec{nil, jsonCodec{}} {
		p := programOf[int, command](t, Options{Codec: codec})
		wantError(t, p.encodeCommand(new(envelope), &command{"\xff"}), nil, "Owner: a string is not valid UTF-8")
		if err := p.encodeCommand(new(envelope), &command{"\ufffd"}); err != nil {
			t.Errorf("codec %T: the replacement character itself is refused: %v", codec, err)
		}
	}
}

// BenchmarkSnapshot saves and loads a state of 200,000 records.
func BenchmarkSnapshot(b *testing.B) {
	type record struct {
		Owner  string
		Serial int
		Tags   []string
	}
	state := map[string]record{}
	for i := range 200_000 {
		state[fmt.Sprint("key-", i)] = record{fmt.Sprint("owner-", i), i, []string{"a", "b"}}
	}
	m := captureOf(b, &state, Options{})
	snapshot := saved(b, m)
	for name, step := range map[string]func() error{
		"save": func() error { return m.Save(io.Discard) },
		"load": func() error { _, err := m.program.load(bytes.NewReader(snapshot)); return err },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := step(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
