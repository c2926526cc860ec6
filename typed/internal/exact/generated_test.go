package exact

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

type (
	// owned inherits methods that ignore Owner.
	owned struct {
		netip.Addr
		Owner string
	}
	// color refuses to decode its zero value, and panics for a value that is out of range.
	color int8
	// folded changes its value when it is decoded.
	folded string
	// forgetful doesn't encode B.
	forgetful struct{ A, B int }
	node      struct {
		Name string
		Next *node
	}
)

var colors = []string{"", "red", "blue"}

func (c color) MarshalText() ([]byte, error) { return []byte(colors[c]), nil }

func (c *color) UnmarshalText(text []byte) error {
	if *c = color(slices.Index(colors, string(text))); *c <= 0 {
		return errors.New("no color")
	}
	return nil
}

func (f *folded) UnmarshalText(text []byte) error {
	*f = folded(strings.ToLower(string(text)))
	return nil
}

func (f forgetful) MarshalJSON() ([]byte, error)     { return json.Marshal(f.A) }
func (f *forgetful) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &f.A) }

// generator makes random types and values.
type generator struct{ *rand.Rand }

func pick[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

var (
	keys   = []any{"", 0, uint8(0), int64(0), uint64(0), color(0), folded(""), netip.Addr{}, owned{}}
	leaves = append([]any{
		false, 0.0, float32(0), []byte{}, json.RawMessage{}, net.IP{}, time.Time{}, new(big.Int), forgetful{}, node{}, struct{}{},
	}, keys...)
)

func (g generator) typ(levels int) reflect.Type {
	switch g.IntN(min(1+6*levels, 7)) {
	case 0:
		return reflect.TypeOf(pick(g, leaves...))
	case 1:
		return reflect.PointerTo(g.typ(levels - 1))
	case 2:
		return reflect.SliceOf(g.typ(levels - 1))
	case 3:
		return reflect.ArrayOf(g.IntN(3), g.typ(levels-1))
	case 4:
		return reflect.MapOf(reflect.TypeOf(pick(g, keys...)), g.typ(levels-1))
	}
	return g.structType(levels)
}

func (g generator) structType(levels int) reflect.Type {
	var fields []reflect.StructField
	for i := range 1 + g.IntN(4) {
		tag := pick(g, "", `json:",omitempty"`, `json:",omitzero"`, fmt.Sprintf(`json:"f%d"`, i))
		fields = append(fields, reflect.StructField{Name: fmt.Sprint("F", i), Type: g.typ(levels - 1), Tag: reflect.StructTag(tag)})
	}
	return reflect.StructOf(fields)
}

// value returns an addressable value. Equal values are also equal for reflect.DeepEqual.
func (g generator) value(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	if g.IntN(5) == 0 {
		return v
	}
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(g.Int64N(1<<40)-1<<38, g.Int64N(1e9)).In(pick(g, time.UTC, time.FixedZone("X", 3601)))
	case *netip.Addr:
		*p = netip.MustParseAddr(pick(g, "10.0.0.1", "::ffff:10.0.0.1", "fe80::1%eth0"))
	case *big.Int:
		p.Lsh(big.NewInt(-3), g.UintN(100))
	case *json.RawMessage:
		*p = json.RawMessage(pick(g, "", "null", `{ "a": "<" }`, "{"))
	case *net.IP:
		*p = pick(g, net.IP{}, net.IP{1}, net.IP{10, 0, 0, 1}, net.IPv4(10, 0, 0, 1))
	default:
		g.fill(v)
	}
	return v
}

func (g generator) fill(v reflect.Value) {
	switch t := v.Type(); {
	case v.CanInt():
		v.SetInt(pick[int64](g, 1, 2, -1, math.MinInt64, math.MaxInt64))
	case v.CanUint():
		v.SetUint(pick[uint64](g, 1, math.MaxUint64))
	case v.CanFloat():
		v.SetFloat(pick(g, 0.1, math.Inf(-1), math.SmallestNonzeroFloat64))
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	case t.Kind() == reflect.String:
		v.SetString(pick(g, "a", "A", "\xff", "\xfe", "\ufffd", "\x00"))
	case t.Kind() == reflect.Pointer:
		v.Set(g.value(t.Elem()).Addr())
	case t.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(t))
		for range g.IntN(4) {
			v.SetMapIndex(g.value(t.Key()), g.value(t.Elem()))
		}
	case t.Kind() == reflect.Struct:
		for _, f := range v.Fields() {
			f.Set(g.value(f.Type()))
		}
	default:
		if n := g.IntN(3); t.Kind() == reflect.Slice {
			v.Set(reflect.MakeSlice(t, n, n+g.IntN(2)))
		}
		for i := range v.Len() {
			v.Index(i).Set(g.value(t.Elem()))
		}
	}
}

// forValues calls test with pointers to values of generated struct types.
func forValues(t *testing.T, test func(g generator, typ reflect.Type, value any)) {
	for seed := range depth.Pick[uint64](500, 20_000) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		typ := g.structType(1 + g.IntN(4))
		for range 4 {
			value := g.value(typ).Addr().Interface()
			if test(g, typ, value); t.Failed() {
				t.Fatalf("seed %d: %#v", seed, value)
			}
		}
	}
}

func encoded(t testing.TB, value any) []byte {
	t.Helper()
	var b bytes.Buffer
	shared, err := FindShared(value)
	if err = errors.Join(err, Encode(&b, value, shared)); err != nil {
		t.Errorf("Encode: %v", err)
	}
	return b.Bytes()
}

func TestGeneratedValuesComeBackExactly(t *testing.T) {
	forValues(t, func(_ generator, typ reflect.Type, value any) {
		decoded := reflect.New(typ).Interface()
		MakeMaps(decoded)
		err := Decode(iotest.OneByteReader(bytes.NewReader(encoded(t, value))), decoded, Strict)
		if differs := (Rules{Level: Same}).Compare(value, decoded); err != nil || differs != nil || !reflect.DeepEqual(value, decoded) {
			t.Errorf("got %#v, %v, %v", decoded, err, differs)
		}
	})
}

// A cluster that still writes JSON relies on the comparison alone.
func TestComparisonFindsWhatJSONChanges(t *testing.T) {
	found := map[bool]int{}
	forValues(t, func(g generator, typ reflect.Type, value any) {
		decoded := reflect.New(typ).Interface()
		data, err := jsonMethod.encode(reflect.ValueOf(value).Elem())
		if err != nil || UnmarshalJSON(data, decoded, Strict) != nil {
			decoded = g.value(typ).Addr().Interface()
		}
		err = Rules{Level: Same}.Compare(value, decoded)
		if equal := reflect.DeepEqual(value, decoded); equal != (err == nil) {
			t.Errorf("got %v for %#v", err, decoded)
		}
		found[err == nil]++
	})
	if found[true] < 100 || found[false] < 100 {
		t.Errorf("equal or not: %v", found)
	}
}

func holdsData(v reflect.Value) bool {
	if t := infoOf(v.Type()); t.kind == reflect.Struct && t.methods == nil {
		return slices.ContainsFunc(t.declared, func(f *field) bool { return holdsData(f.of(v)) })
	}
	return !isEmpty(v) && !(v.Type() == rawType && string(v.Bytes()) == "null")
}

func TestGeneratedFieldIsRemovedOnlyWithoutData(t *testing.T) {
	forValues(t, func(g generator, typ reflect.Type, value any) {
		i := g.IntN(typ.NumField())
		smaller := reflect.New(reflect.StructOf(slices.Delete(slices.Collect(typ.Fields()), i, i+1))).Interface()
		err := Decode(bytes.NewReader(encoded(t, value)), smaller, Strict)
		named := errors.Is(err, ErrUnknownField) && strings.HasPrefix(strings.ToUpper(err.Error()), typ.Field(i).Name)
		if want := holdsData(reflect.ValueOf(value).Elem().Field(i)); named != want || !want && err != nil {
			t.Errorf("without field %d: %v", i, err)
		}
	})
}

func FuzzDecode(f *testing.F) {
	typeOf := func(seed uint8) reflect.Type { return generator{rand.New(rand.NewPCG(uint64(seed), 0))}.structType(3) }
	for seed := range uint8(200) {
		g := generator{rand.New(rand.NewPCG(uint64(seed), 1))}
		data := encoded(f, g.value(typeOf(seed)).Addr().Interface())
		f.Add(seed+1, bytes.Clone(data))
		data[g.IntN(len(data))] = byte(g.IntN(tagSpare + 2))
		f.Add(seed, data)
	}
	f.Fuzz(func(t *testing.T, seed uint8, data []byte) {
		value, again := reflect.New(typeOf(seed)).Interface(), reflect.New(typeOf(seed)).Interface()
		if Decode(bytes.NewReader(data), value, IgnoreUnknown) != nil {
			return
		}
		err := Decode(bytes.NewReader(encoded(t, value)), again, Strict)
		if differs := (Rules{Level: Equivalent}).Compare(value, again); err != nil || differs != nil {
			t.Errorf("%#v: %v, %v", value, err, differs)
		}
	})
}
