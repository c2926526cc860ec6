package exact

import (
	"bytes"
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func roundTrip[T any](t *testing.T, value *T) *T {
	t.Helper()
	decoded := new(T)
	if err := Decode(bytes.NewReader(encoded(t, value)), decoded, Strict); err != nil {
		t.Fatal(err)
	}
	shared, _ := FindShared(value)
	if err := (Rules{Level: Same, Shared: shared}).Compare(value, decoded); err != nil {
		t.Fatal(err)
	}
	return decoded
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want %q", err, text)
	}
}

func TestValuesThatDeepEqualCannotCompare(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	winter := time.Date(2026, 1, 1, 12, 0, 0, 0, berlin)
	if got := roundTrip(t, &winter).AddDate(0, 6, 0); !got.Equal(winter.AddDate(0, 6, 0)) {
		t.Errorf("the rules of the zone are lost: %v", got)
	}
	if got := roundTrip(t, &[2]float64{math.NaN(), math.Copysign(0, -1)}); !math.IsNaN(got[0]) || !math.Signbit(got[1]) {
		t.Errorf("got %v", got)
	}
	if got := roundTrip(t, new(big.Float).SetPrec(200).SetRat(big.NewRat(1, 3))); got.Prec() != 200 {
		t.Errorf("the precision is %d", got.Prec())
	}
}

func TestSharedMemoryStaysShared(t *testing.T) {
	type state struct {
		ByName, Again map[string]*node
		A, B          []byte
		First         *node
		Self          *state
	}
	s := &state{First: &node{Name: "a"}, A: []byte("a")}
	s.First.Next, s.ByName, s.B, s.Self = s.First, map[string]*node{"a": s.First}, s.A, s
	s.Again = s.ByName
	got := roundTrip(t, s)
	got.A[0], got.Again["b"] = 'b', nil
	if got.ByName["a"] != got.First || got.First.Next != got.First || got.Self != got || got.B[0] != 'b' || len(got.ByName) != 2 {
		t.Errorf("got %+v", got)
	}
}

func TestOverlapAndDepthAreErrors(t *testing.T) {
	s := struct {
		All  []node
		Last *string
	}{All: make([]node, 2)}
	s.Last = &s.All[1].Name
	_, err := FindShared(&s)
	wantError(t, err, "Last: a pointer or slice refers to a field")

	list := new(node)
	list.Next = list
	_, err = MarshalCommand(list)
	wantError(t, err, "Next.Next: the value is nested")
}

// box is a type with one field, whose type a later version changes.
type box[T any] struct{ V T }

type (
	// renaming moves an old field to a new one.
	renaming struct{ New int }
	// lenient ignores unknown fields, as most UnmarshalJSON methods do.
	lenient struct{ New int }
)

func (r *renaming) UnmarshalJSON(data []byte) error {
	var both struct{ Old, New int }
	err := json.Unmarshal(data, &both)
	r.New = both.Old + both.New
	return err
}

func (l *lenient) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, (*struct{ New int })(l))
}

// Both encodings allow the same changes of types, and refuse those that lose data.
func TestChangedTypes(t *testing.T) {
	type old struct{ Old int }
	type tagged struct {
		Other int `json:"old"`
	}
	type embedding struct{ old }
	for _, c := range []struct {
		from, want any
		err        string
	}{
		{&box[int8]{-3}, &box[float64]{-3}, ""},
		{&box[float64]{3}, &box[uint]{3}, ""},
		{&box[int]{3}, &box[*int]{new(3)}, ""},
		{&box[*int]{new(3)}, &box[int]{3}, ""},
		{&box[[1]int]{[1]int{3}}, &box[[]int]{[]int{3}}, ""},
		{&box[string]{"red"}, &box[color]{1}, ""},
		{&box[color]{1}, &box[string]{"red"}, ""},
		{&box[map[int]int]{map[int]int{1: 2}}, &box[json.RawMessage]{[]byte(`{"1":2}`)}, ""},
		{&box[map[int]int]{map[int]int{1: 2}}, &box[map[string]int]{map[string]int{"1": 2}}, ""},
		{&box[json.RawMessage]{[]byte(`{"Old":3}`)}, &box[old]{old{3}}, ""},
		{&old{3}, &map[string]int{"Old": 3}, ""},
		{&old{3}, &tagged{3}, ""},
		{&old{3}, &embedding{old{3}}, ""},
		{&old{3}, &renaming{3}, ""},
		{&old{}, &lenient{}, ""},
		{&special{&Meta{1}, [2]byte{2}, 3}, &decodingSpecial{&Meta{1}, [2]byte{2}, 3}, ""},
		{&special{}, &decodingSpecial{}, ""},

		{&box[[]old]{[]old{{}, {3}}}, &box[[]lenient]{}, "V[1].Old: the data has this field"},
		{&box[map[int]old]{map[int]old{1: {3}}}, &box[map[int]struct{}]{}, "V[].Old: the data has this field"},
		{&box[map[string]struct{}]{map[string]struct{}{"a": {}}}, &old{}, "V: the data has this field"},
		{&box[[]int]{[]int{0}}, &old{}, "V: the data has this field"},
		{&box[int]{300}, &box[int8]{}, "V"},
		{&box[int]{-1}, &box[uint]{}, "V"},
		{&box[int64]{1<<53 + 1}, &box[float64]{}, "V: the stored value"},
		{&box[float64]{math.Pi}, &box[float32]{}, "V: the stored value"},
		{&box[[]int]{[]int{1, 2}}, &box[[1]int]{}, "V: the stored value"},
		{&map[string]int{"::1": 1, "0::1": 2}, &map[netip.Addr]int{}, "the same key"},
	} {
		t.Run(reflect.TypeOf(c.want).Elem().Name(), func(t *testing.T) {
			data, _ := json.Marshal(c.from)
			a, b := reflect.New(reflect.TypeOf(c.want).Elem()).Interface(), reflect.New(reflect.TypeOf(c.want).Elem()).Interface()
			wantError(t, Unmarshal(encoded(t, c.from), a, Strict), c.err)
			wantError(t, UnmarshalJSON(data, b, Strict), c.err)
			if c.err == "" && (!reflect.DeepEqual(a, c.want) || !reflect.DeepEqual(b, c.want)) {
				t.Errorf("got %+v, and from JSON %+v; want %+v", a, b, c.want)
			}
		})
	}
}

func TestCommandsKeepTheRulesOfJSONButLoseNothing(t *testing.T) {
	addr := netip.MustParseAddr("10.0.0.1")
	for _, c := range []struct {
		command, want any
		err           string
	}{
		{&owned{addr, "a"}, &owned{addr, "a"}, ""},
		{&forgetful{1, 2}, &forgetful{1, 2}, ""},
		{&box[json.RawMessage]{}, &box[json.RawMessage]{}, ""},
		{&box[folded]{"A"}, &box[folded]{"a"}, ""},
		{&map[host]int{"A": 1, "a": 2}, &map[host]int{"A": 1, "a": 2}, ""},
		{new(time.Unix(1, 0).In(time.FixedZone("GMT", 0))), new(time.Unix(1, 0).UTC()), ""},
		{&owned{addr, "\xff"}, nil, "Owner: a string is not valid"},
		{&box[folded]{"\xff"}, nil, "V: a string is not valid"},
		{&map[string]int{"\xff": 1}, nil, "a string is not valid"},
		{&box[float32]{float32(math.NaN())}, nil, "V: the number"},
		{&box[json.RawMessage]{[]byte("{")}, nil, "V: the json.RawMessage"},
		{&box[color]{}, nil, "V: no color"},
		{&box[color]{9}, nil, "V: panic"},
	} {
		data, err := MarshalCommand(c.command)
		wantError(t, err, c.err)
		got := reflect.New(reflect.TypeOf(c.command).Elem()).Interface()
		if err == nil && (Unmarshal(data, got, TrustMethods) != nil || !reflect.DeepEqual(got, c.want)) {
			t.Errorf("got %+v, want %+v", got, c.want)
		}
	}
}

// The format is in users' logs and snapshots.
func TestFormatStays(t *testing.T) {
	p := new(-2)
	value := struct {
		A    []*int
		B    map[string]bool
		C    [1]byte
		D    float32
		E    time.Time
		F, G color
		H, I json.RawMessage
	}{A: []*int{p, p, nil}, B: map[string]bool{"k": true}, D: 2, E: time.Unix(1, 2).UTC(), F: 1, H: []byte("1")}
	const want = "\x0a\x01A\x08\x03\x14\x0b\x04\x01\x15\x01\x00\x01B\x09\x01\x06\x01k\x02\x01C\x13\x07\x01\x00" +
		"\x01D\x05\x40\x00\x00\x00\x00\x00\x00\x00\x01E\x0c\x04\x02\x04\x00\x00\x01F\x0e\x03red\x01G\x11\x03\x00" +
		"\x01H\x0d\x011\x01I\x12\x00"
	if got := encoded(t, &value); string(got) != want {
		t.Errorf("got %+q, want %+q", got, want)
	}
}

type (
	Meta struct{ ID int }
	// special has the fields that JSON writes in a form of its own.
	special struct {
		*Meta
		Array  [2]byte
		Quoted int `json:",string"`
	}
	decodingSpecial special

	// host has a method that package json doesn't call for keys.
	host string
)

func (s *decodingSpecial) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(data, (*special)(s))
}
func (h *host) UnmarshalJSON(data []byte) error {
	return json.Unmarshal(bytes.ToLower(data), (*string)(h))
}

func TestPartsOfASliceStayParts(t *testing.T) {
	steps, only := []int{1, 2, 3, 4}, []int{5}
	got := roundTrip(t, &struct {
		Current, First   *int
		Rest, Done, Only []int
	}{&steps[2], &only[0], steps[2:], steps[:3], only})
	*got.Current, *got.First = 7, 8
	if !reflect.DeepEqual([][]int{got.Rest, got.Done, got.Only}, [][]int{{7, 4}, {1, 2, 7}, {8}}) {
		t.Errorf("got %+v", got)
	}
}

// indexed builds an index when it is decoded.
type indexed struct {
	Items map[int]*box[json.RawMessage]
	first *box[json.RawMessage]
}

func (x *indexed) UnmarshalJSON(data []byte) error {
	type plain indexed
	err := json.Unmarshal(data, (*plain)(x))
	x.first = x.Items[1]
	return err
}

func TestPatchKeepsTheValuesAndTheIndex(t *testing.T) {
	x := &indexed{Items: map[int]*box[json.RawMessage]{1: {}, 2: {[]byte("[ ]")}}}
	x.first = x.Items[1]
	if got := roundTrip(t, x); !reflect.DeepEqual(got, x) || got.first != got.Items[1] {
		t.Errorf("got %+v", got)
	}
}

func TestCycleInAResultCostsLittle(t *testing.T) {
	ring, got := &node{Name: "a"}, new(node)
	ring.Next = ring
	data, err := Append(nil, &ring)
	if err != nil || Unmarshal(data, &got, Strict) != nil || got.Next != got {
		t.Errorf("got %+v, %v", got, err)
	}
	if data, ok := AppendSmall(nil, &ring, 100); ok || len(data) > 200 {
		t.Errorf("got %d bytes, %t", len(data), ok)
	}
}

func TestAppendAfterDecodingKeepsPointersValid(t *testing.T) {
	table := make([]int, 1, 256)
	got := roundTrip(t, &struct {
		First        *int
		Table, Empty []int
	}{&table[0], table, make([]int, 0, 3)})
	if grown := append(got.Table, 1); &grown[0] != got.First || cap(got.Empty) != 3 {
		t.Errorf("the capacities are %d and %d", cap(got.Table), cap(got.Empty))
	}

	buffer, pieces, total := make([]byte, 1<<20), [][]byte{}, 0
	for i := range 1000 {
		pieces = append(pieces, buffer[i:i+1])
	}
	for _, piece := range *roundTrip(t, &pieces) {
		total += cap(piece)
	}
	if total > 2*maxSpare {
		t.Errorf("the pieces of one buffer take %d bytes", total)
	}
}

type registry struct{ byName map[string]*Meta }

func (r *registry) MarshalJSON() ([]byte, error)    { return json.Marshal(r.byName) }
func (r *registry) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &r.byName) }

func TestSharingThatAMethodLosesIsADifference(t *testing.T) {
	var state, decoded struct {
		First *Meta
		All   registry
	}
	state.First = &Meta{1}
	state.All.byName = map[string]*Meta{"a": state.First}
	wantError(t, Unmarshal(encoded(t, &state), &decoded, Strict), "")
	shared, _ := FindShared(&state)
	err := Rules{Level: Equivalent, Shared: shared}.Compare(&state, &decoded)
	wantError(t, err, "All.byName[]: the copy no longer shares")
}
