package typed

import (
	"bytes"
	"container/list"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math/big"
	"net/netip"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// sealed has an encoding, so that its fields may be unexported. The tests that use it take no snapshots.
type sealed[T any] struct {
	v     T
	other int
}

func (s *sealed[T]) MarshalText() ([]byte, error) { return fmt.Append(nil, s.v, s.other), nil }
func (*sealed[T]) UnmarshalText([]byte) error     { return nil }

type (
	hashed[T any]   struct{ sealed[T] }
	compared[T any] struct{ sealed[T] }
)

func (*hashed[T]) Hash() uint64              { return 0 }
func (*compared[T]) Equal(*compared[T]) bool { return true }

type jobHeap []*inner

func (h jobHeap) Len() int           { return len(h) }
func (h jobHeap) Less(i, j int) bool { return h[i].A < h[j].A }
func (h jobHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (*jobHeap) Push(any)            {}
func (*jobHeap) Pop() any            { return nil }

// needsMethod checks that a state with a T is refused wherever the T is, until a Hash or Equal method covers it.
func needsMethod[T any](t *testing.T) {
	t.Helper()
	type state struct{ ByName map[string]*sealed[T] }
	wantError(t, newError[state](), muster.ErrConfig, ".ByName.v is a container")
	wantError(t, newError[sealed[T]](), muster.ErrConfig, fmt.Sprintf("give %T the method Hash() uint64", sealed[T]{}))
	_, err := New(unchanged[struct{ v T }], &Options{Codec: gobCodec{}})
	wantError(t, err, muster.ErrConfig, ".v is a container")
	type cached struct {
		Cache sealed[T] `typed:"-"`
	}
	if err := errors.Join(newError[hashed[T]](), newError[[]compared[T]](), newError[cached]()); err != nil {
		t.Error(err)
	}
}

//nolint:unused // only the types of the fields matter
func TestContainerThatCannotBeCheckedIsRefused(t *testing.T) {
	type node struct {
		key         int
		left, right *node
	}
	needsMethod[*node](t)
	needsMethod[*tree](t)
	needsMethod[list.List](t)
	needsMethod[struct {
		slots   []int
		head, n int
	}](t)
	needsMethod[bytes.Buffer](t)
	needsMethod[map[*inner]bool](t)
	needsMethod[struct {
		items []any
		size  int
	}](t)
	needsMethod[jobHeap](t)
	needsMethod[struct {
		byID    map[int]*inner
		byOwner map[string][]*inner
	}](t)
}

//nolint:unused // only the types of the fields matter
func TestPlainPrivateMemoryNeedsNoMethod(t *testing.T) {
	type folder struct{ Inner []folder }
	type plain struct {
		mu       sync.RWMutex
		byID     map[int]*inner
		order    []*inner
		next     int
		document map[string]any
		root     *folder
		less     func(a, b int) bool
		wake     chan struct{}
		message  *structpb.Struct
		times    []time.Time
		sum      big.Int
		address  netip.Prefix
		url      url.URL
		pattern  *regexp.Regexp
		current  atomic.Pointer[inner]
		shared   sync.Map
	}
	if err := errors.Join(newError[sealed[plain]](), newError[struct{ Next jobHeap }]()); err != nil {
		t.Error(err)
	}
}

// ring encodes only the items from its head on.
type ring struct {
	slots []int
	head  int
}

func (r *ring) MarshalJSON() ([]byte, error)    { return json.Marshal(r.slots[r.head:]) }
func (r *ring) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &r.slots) }

// The name of a field says nothing about whether it holds data.
func TestFieldWithTheNameOfAPositionIsCompared(t *testing.T) {
	err := captureOf(t, &ring{[]int{1, 2}, 1}, Options{}).Save(io.Discard)
	wantError(t, err, statemachine.ErrUnsavable, "the method Hash() uint64")
}

// An encoding is a Codec without a value, so that it can be the parameter of a type.
type (
	inJSON      struct{}
	afterPrefix struct{} // JSON after a version number
	inXML       struct{}
)

func (inJSON) Marshal(v any) ([]byte, error)      { return json.Marshal(v) }
func (inJSON) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }
func (inXML) Marshal(v any) ([]byte, error)       { return xml.Marshal(v) }
func (inXML) Unmarshal(data []byte, v any) error  { return xml.Unmarshal(data, v) }

func (afterPrefix) Unmarshal(data []byte, v any) error { return json.Unmarshal(data[1:], v) }
func (afterPrefix) Marshal(v any) ([]byte, error) {
	data, err := json.Marshal(v)
	return append([]byte{1}, data...), err
}

// listOf is a container of items of type T, which encodes itself with the Codec E.
type listOf[T any, E Codec] struct{ items *list.List }

type storedItems[T any] struct {
	XMLName struct{} `xml:"list" json:"-"`
	Items   []T
}

func (l *listOf[T, E]) all() (all []T) {
	if l.items != nil {
		for e := l.items.Front(); e != nil; e = e.Next() {
			all = append(all, e.Value.(T))
		}
	}
	return all
}

func (l *listOf[T, E]) set(all ...T) {
	l.items = list.New()
	for _, item := range all {
		l.items.PushBack(item)
	}
}

func (l *listOf[T, E]) Hash() uint64 { return uint64(crc32.ChecksumIEEE(fmt.Append(nil, l.all()))) }

func (l *listOf[T, E]) MarshalBinary() ([]byte, error) {
	return (*new(E)).Marshal(&storedItems[T]{Items: l.all()})
}

func (l *listOf[T, E]) UnmarshalBinary(data []byte) error {
	var stored storedItems[T]
	err := (*new(E)).Unmarshal(data, &stored)
	l.set(stored.Items...)
	return err
}

type (
	itemV1      struct{ ID, Count int }
	renamedItem struct{ ID, Units int }
	largerItem  struct{ ID, Count, Added int }
	droppedItem struct {
		ID    int
		Count Dropped `json:",omitzero"`
	}
	warehouse[T any, E Codec] struct {
		Count int
		Stock map[string]*listOf[T, E]
	}
)

func warehouseWith[E Codec, T any](items ...T) *warehouse[T, E] {
	l := new(listOf[T, E])
	l.set(items...)
	return &warehouse[T, E]{1, map[string]*listOf[T, E]{"a": l}}
}

func testChangedItems[E Codec](t *testing.T) {
	t.Run(fmt.Sprintf("%T", *new(E)), func(t *testing.T) {
		old := warehouseWith[E](itemV1{1, 0}, itemV1{2, 20})
		field := saved(t, captureOf(t, old, Options{}))
		_, err := loadAs[warehouse[renamedItem, E]](t, field, Options{AppVersion: 1})
		wantError(t, err, nil, "Count: the data has this field")
		wantError(t, err, nil, "Options.Migration")
		_, err = loadAs[listOf[renamedItem, E]](t, saved(t, captureOf(t, old.Stock["a"], Options{})), Options{})
		wantError(t, err, nil, "Count: the data has this field")

		migration := Migrate(0, func(old *warehouse[itemV1, E], w *warehouse[renamedItem, E]) error {
			*w = *warehouseWith[E](renamedItem{2, old.Stock["a"].all()[1].Count})
			return nil
		})
		migrated, err := loadAs[warehouse[renamedItem, E]](t, field, Options{AppVersion: 1, Migration: migration})
		if err != nil || migrated.Stock["a"].all()[0].Units != 20 {
			t.Fatalf("migration: %v", err)
		}

		// An added field needs no migration, and a rollback works while that field is empty.
		larger, err := loadAs[warehouse[largerItem, E]](t, field, Options{})
		if err != nil {
			t.Fatal(err)
		}
		back, err := loadAs[warehouse[itemV1, E]](t, saved(t, captureOf(t, larger, Options{})), Options{})
		if err != nil || !slices.Equal(back.Stock["a"].all(), old.Stock["a"].all()) {
			t.Fatalf("rollback: %v", err)
		}
		used := saved(t, captureOf(t, warehouseWith[E](largerItem{1, 2, 3}), Options{}))
		_, err = loadAs[warehouse[itemV1, E]](t, used, Options{})
		wantError(t, err, nil, "Added: the data has this field")
	})
}

func TestRenamedFieldInAContainerIsRefusedOrMigrated(t *testing.T) {
	testChangedItems[inJSON](t)
	testChangedItems[gobCodec](t)
	testChangedItems[afterPrefix](t)
	testChangedItems[inXML](t)
}

// Snapshots in format 1 list no fields, like all snapshots of muster 0.6.0. JSON and gob name the fields themselves.
func TestRenamedFieldIsFoundInTheEncodingAlone(t *testing.T) {
	asJSON := savedIn(t, format1, captureOf(t, warehouseWith[inJSON](itemV1{2, 20}).Stock["a"], Options{}))
	_, err := loadAs[listOf[renamedItem, inJSON]](t, asJSON, Options{})
	wantError(t, err, nil, "Items[].Count: the data has this field")
	asGob := savedIn(t, format1, captureOf(t, warehouseWith[gobCodec](itemV1{2, 20}).Stock["a"], Options{}))
	_, err = loadAs[listOf[renamedItem, gobCodec]](t, asGob, Options{})
	wantError(t, err, nil, "Count: the data has this field")
}

func TestFieldInAContainerCanBeDropped(t *testing.T) {
	old := saved(t, captureOf(t, warehouseWith[inJSON](itemV1{2, 20}), Options{}))
	if got, err := loadAs[warehouse[droppedItem, inJSON]](t, old, Options{}); err != nil || got.Stock["a"].all()[0].ID != 2 {
		t.Errorf("a dropped field of the items: %v", err)
	}
	if _, err := loadAs[struct {
		Count int
		Stock Dropped `json:",omitzero"`
	}](t, old, Options{}); err != nil {
		t.Errorf("a dropped container: %v", err)
	}
}

func TestChangedTagOrRecursiveFieldInAContainerIsRefused(t *testing.T) {
	type retagged struct {
		ID    int
		Count int `xml:"units"`
	}
	old := saved(t, captureOf(t, warehouseWith[inXML](itemV1{2, 20}), Options{}))
	_, err := loadAs[warehouse[retagged, inXML]](t, old, Options{})
	wantError(t, err, nil, "Stock.Count: ")

	type withSubs struct{ Subs []withSubs }
	type withParts struct{ Parts []withParts }
	old = saved(t, captureOf(t, warehouseWith[inXML](withSubs{make([]withSubs, 1)}), Options{}))
	_, err = loadAs[warehouse[withParts, inXML]](t, old, Options{})
	wantError(t, err, nil, "Stock.Subs: ")
}

// table writes its rows in random order. It also writes a serial number and a statistic, which it doesn't read back.
type table struct {
	rows map[int]map[string]int
	hits int
}

type storedTable struct {
	Serial uint64
	Hits   int `json:",omitempty"`
	Rows   []map[string]int
}

var tableSerial atomic.Uint64

func (t *table) Equal(other *table) bool { return reflect.DeepEqual(t.rows, other.rows) }

func (t *table) MarshalBinary() ([]byte, error) {
	return json.Marshal(storedTable{tableSerial.Add(1), t.hits, slices.Collect(maps.Values(t.rows))})
}

func (t *table) UnmarshalBinary(data []byte) error {
	var stored storedTable
	err := json.Unmarshal(data, &stored)
	t.rows = map[int]map[string]int{}
	for _, row := range stored.Rows {
		t.rows[row["id"]] = row
	}
	return err
}

func TestProgramLoadsItsOwnSnapshotAlthoughItsEncodingVaries(t *testing.T) {
	state := table{rows: map[int]map[string]int{}, hits: 1}
	for id := range 5000 {
		state.rows[id] = map[string]int{"id": id, fmt.Sprint("column", id): 1}
	}
	if got, err := loadAs[table](t, saved(t, captureOf(t, &state, Options{})), Options{}); err != nil || !got.Equal(&state) {
		t.Error(err)
	}
}

func TestLongListIsSavedAndLoaded(t *testing.T) {
	old := warehouseWith[gobCodec](slices.Repeat([]itemV1{{1, 2}}, 250_000)...)
	got, err := loadAs[warehouse[itemV1, gobCodec]](t, saved(t, captureOf(t, old, Options{})), Options{})
	if err != nil || got.Stock["a"].items.Len() != 250_000 {
		t.Error(err)
	}
}

func TestFieldThatOnlyJSONExcludesIsRefused(t *testing.T) {
	type user struct {
		Hash string `json:"-"`
	}
	type kept struct {
		users map[string]user `typed:"keep"` //nolint:unused // only its type matters
	}
	_, command := New(func(*int, []user, Info) (int, error) { return 0, nil }, nil)
	_, result := New(func(*int, int, Info) (*user, error) { return nil, nil }, nil)
	_, coded := New(unchanged[user], &Options{Codec: inJSON{}})
	for _, err := range []error{newError[user](), newError[kept](), newError[hashed[[]user]](), command, result, coded} {
		wantError(t, err, muster.ErrConfig, ".Hash is tagged `json:\"-\"`")
	}

	type needsNothing struct {
		Lock    sync.Mutex    `json:"-"`
		Guard   *sync.RWMutex `json:"-"`
		Marker  struct{}      `json:"-"`
		Message oldMessage
	}
	// The old type of a migration is only decoded, so it loses nothing.
	migration := Migrate(0, func(*user, *needsNothing) error { return nil })
	if _, err := New(unchanged[needsNothing], &Options{AppVersion: 1, Migration: migration}); err != nil {
		t.Error(err)
	}
}

// oldMessage is a protobuf message as gogo/protobuf generates it.
type oldMessage struct {
	Name          string
	XXX_sizecache int32 `json:"-"` //nolint:revive // the generator chooses the name
}

func (*oldMessage) ProtoMessage() {}
