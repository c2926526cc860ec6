package containers

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/shopspring/decimal"
	"google.golang.org/protobuf/types/known/structpb"
)

// variant says how the program under test is written.
type variant struct {
	library  string // a field of state
	proof    string // a field of holders, or "derived"
	encoding string // "default", "gob" or "binary"
	shared   string // where the records are too: "", "map" or "second"
	loses    string // what the encoding loses: "", "note", "zone" or "record"
	clone    string // "", "shallow" or "deep", or what Clone loses: "note", "record" or "sharing"
	large    bool   // the state exceeds what is hashed in a pause
}

// program is the current variant. It is global because package typed calls methods on values that it has made itself.
var program variant

type record struct {
	ID      int
	Due     time.Time
	Price   decimal.Decimal
	Payload *structpb.Struct
	note    string
}

func (r *record) String() string {
	return fmt.Sprintln(r.ID, r.Due.Format(time.RFC3339Nano), r.Price, r.Payload.AsMap(), r.note)
}

func (r *record) fields() *[]any { return &[]any{&r.ID, &r.Due, &r.Price, &r.Payload, &r.note} }

func (r *record) MarshalBinary() ([]byte, error) {
	stored := *r
	switch program.loses {
	case "note":
		stored.note = ""
	case "zone":
		stored.Due = r.Due.UTC()
	}
	return json.Marshal(stored.fields())
}

func (r *record) UnmarshalBinary(data []byte) error { return json.Unmarshal(data, r.fields()) }

// encoded gives a container an encoding, but no proof.
type encoded[C any] struct{ inner C }

func (e *encoded[C]) container() container { return any(&e.inner).(container) }

func (e *encoded[C]) MarshalBinary() (data []byte, _ error) {
	for i, r := range e.container().all() {
		line, err := r.MarshalBinary()
		if err != nil {
			return nil, err
		}
		if i > 0 || program.loses != "record" {
			data = fmt.Appendf(data, "%s\n", line)
		}
	}
	return data, nil
}

func (e *encoded[C]) UnmarshalBinary(data []byte) error {
	e.container().reset()
	for line := range bytes.Lines(data) {
		r := new(record)
		if err := r.UnmarshalBinary(line); err != nil {
			return err
		}
		e.container().add(r)
	}
	return nil
}

type withEqual[C any] struct{ encoded[C] }

func (w *withEqual[C]) Equal(other *withEqual[C]) bool {
	return fmt.Sprint(w.container().all()) == fmt.Sprint(other.container().all())
}

type withHash[C any] struct{ encoded[C] }

func (w *withHash[C]) Hash() (uint64, error) {
	h := fnv.New64a()
	_, err := fmt.Fprint(h, w.container().all())
	return h.Sum64(), err
}

// holders has a slice of containers for each kind of proof.
type holders[C any] struct {
	Equal []*withEqual[C]
	Hash  []*withHash[C]
}

// state has fields for all variants, because a type for each variant would take minutes to compile.
type state struct {
	Google   holders[googleTree]
	Tidwall  holders[tidwallTree]
	Ordered  holders[orderedMap]
	RedBlack holders[redBlackTree]
	List     holders[linkedList]
	SyncMap  holders[syncMap]
	Ring     holders[ring]
	Radix    holders[radixTree]
	Atomic   holders[atomicSlice]

	ByID    map[int]*record
	Padding []int
	indexes []container `typed:"derived"`
}

func (s *state) base() *state { return s }

func (s *state) field(proof string) reflect.Value {
	return reflect.ValueOf(s).Elem().FieldByName(program.library).FieldByName(proof)
}

func containerOf(holder reflect.Value) container {
	return holder.Interface().(interface{ container() container }).container()
}

// addContainer adds an empty container to the field that the program uses.
func (s *state) addContainer() container {
	field := s.field(strings.Replace(program.proof, "derived", "Equal", 1))
	holder := reflect.New(field.Type().Elem().Elem())
	c := containerOf(holder)
	c.reset()
	if program.proof == "derived" {
		s.indexes = []container{c}
	} else {
		field.Set(reflect.Append(field, holder))
	}
	return c
}

func (s *state) containers() (all []container) {
	if program.proof == "derived" {
		return s.indexes
	}
	for _, holder := range s.field(program.proof).Seq2() {
		all = append(all, containerOf(holder))
	}
	return all
}

func (s *state) add(r *record) {
	for _, c := range s.containers() {
		c.add(r)
	}
	if program.shared == "map" {
		s.ByID[r.ID] = r
	}
}

func (s *state) remove(r *record) {
	for _, c := range s.containers() {
		c.remove(r)
	}
	delete(s.ByID, r.ID)
}

func (s *state) Rebuild() {
	if program.proof == "derived" {
		index := s.addContainer()
		for _, id := range slices.Sorted(maps.Keys(s.ByID)) {
			index.add(s.ByID[id])
		}
	}
}

// describe is the oracle. It lists all data, and numbers the records by their addresses to show which are shared.
func (s *state) describe() string {
	text, numbers := fmt.Appendln(nil, len(s.Padding)), map[*record]int{}
	list := func(place any, r *record) {
		if numbers[r] == 0 {
			numbers[r] = len(numbers) + 1
		}
		text = fmt.Appendf(text, "%v #%d %v", place, numbers[r], r)
	}
	for i, c := range s.containers() {
		for _, r := range c.all() {
			list(i, r)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.ByID)) {
		list("map", s.ByID[id])
	}
	return string(text)
}

func (s *state) clone() state {
	clone, copies := state{ByID: map[int]*record{}, Padding: s.Padding}, map[*record]*record{}
	copyOf := func(r *record) *record {
		if program.clone == "shallow" {
			return r
		}
		if copies[r] == nil || program.clone == "sharing" {
			copies[r] = new(*r)
		}
		if program.clone == "note" {
			copies[r].note = ""
		}
		return copies[r]
	}
	for _, from := range s.containers() {
		to := clone.addContainer()
		if from, ok := from.(copyOnWrite); ok && program.clone == "shallow" {
			from.cloneTo(to)
			continue
		}
		for i, r := range from.all() {
			if i > 0 || program.clone != "record" {
				to.add(copyOf(r))
			}
		}
	}
	for id, r := range s.ByID {
		clone.ByID[id] = copyOf(r)
	}
	return clone
}

// Fields lets other states embed state under an exported name, which gob needs.
type Fields = state

type cloningState struct{ Fields }

func (s *cloningState) Clone() *cloningState { return &cloningState{s.clone()} }

// binaryState encodes itself, and makes its fields share their records again after decoding.
type binaryState struct{ Fields }

func (s *binaryState) MarshalBinary() ([]byte, error) { return gobCodec{}.Marshal(&s.Fields) }

func (s *binaryState) UnmarshalBinary(data []byte) error {
	if err := (gobCodec{}).Unmarshal(data, &s.Fields); err != nil || len(s.containers()) == 0 {
		return err
	}
	records := s.containers()[0].all()
	for _, c := range s.containers() {
		c.reset()
	}
	for _, r := range records {
		s.add(r)
	}
	return nil
}

type cloningBinaryState struct{ binaryState }

func (s *cloningBinaryState) Clone() *cloningBinaryState {
	return &cloningBinaryState{binaryState{s.clone()}}
}

type gobCodec struct{}

func (gobCodec) Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func (gobCodec) Unmarshal(data []byte, v any) error {
	return gob.NewDecoder(bytes.NewReader(data)).Decode(v)
}
