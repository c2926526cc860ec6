package typed

import (
	"bytes"
	"errors"
	"io"
	"net/url"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

type (
	binaryField struct{ text string }
	gobField    struct{ text string }
	stampedNote struct {
		time.Time
		Note string
	}
	gridCell struct{ X, Y int }

	// beyondJSON has fields that package json refuses or changes.
	beyondJSON struct {
		Cells    map[gridCell]int
		Digests  map[[32]byte]int
		Flags    map[bool]int
		Ratios   map[float64]int
		URL      url.URL
		Binary   map[binaryField]binaryField
		Gob      *gobField
		Complex  complex128
		Stamped  stampedNote
		Password string `json:"-" typed:"keep"`
		serial   int    `typed:"keep"`
	}
)

func (f binaryField) MarshalBinary() ([]byte, error)     { return []byte(f.text), nil }
func (f *binaryField) UnmarshalBinary(data []byte) error { f.text = string(data); return nil }
func (f gobField) GobEncode() ([]byte, error)            { return []byte(f.text), nil }
func (f *gobField) GobDecode(data []byte) error          { f.text = string(data); return nil }

func TestPlainDataIsKeptInCommandsResultsAndStates(t *testing.T) {
	start := func() *Replica[beyondJSON, beyondJSON, beyondJSON] {
		return newReplica(t, func(s *beyondJSON, c beyondJSON, _ Info) (beyondJSON, error) { *s = c; return c, nil }, Options{})
	}
	hashes, digests := map[uint64]bool{}, map[uint64]bool{}
	for n, text := range []string{"a", "b/ü"} {
		for _, value := range []beyondJSON{
			{Cells: map[gridCell]int{{1, n}: 1, {}: 2}},
			{Digests: map[[32]byte]int{{31: byte(n)}: 1}},
			{Flags: map[bool]int{n == 0: 1}},
			{Ratios: map[float64]int{float64(n) / 3: 1}},
			{URL: url.URL{Scheme: "https", Host: "example.com", User: url.UserPassword("user", text)}},
			{URL: url.URL{Host: "not a host", Path: text}},
			{Binary: map[binaryField]binaryField{{"key"}: {text}}},
			{Binary: map[binaryField]binaryField{{text}: {"value"}}},
			{Gob: &gobField{text}},
			{Complex: complex(1, float64(n))},
			{Stamped: stampedNote{time.Unix(1, 2).UTC(), text}},
			{Password: text},
			{serial: n},
		} {
			m, loaded, e := start().machine, start().machine, withKey(1, 0)
			if err := m.encodeCommand(&e, &value); err != nil {
				t.Errorf("%#v: %v", value, err)
				continue
			}
			result, err := run(m, e)
			loadErr := loaded.Load(bytes.NewReader(saved(t, m)))
			repeated, repeatErr := run(loaded, e)
			if err := errors.Join(err, loadErr, repeatErr); err != nil {
				t.Fatal(err)
			}
			for what, got := range map[string]beyondJSON{"result": result, "stored result": repeated, "state": *loaded.contents.state} {
				if !reflect.DeepEqual(got, value) {
					t.Errorf("%s: got %#v, want %#v", what, got, value)
				}
			}
			hash, digest := hashOf(t, m), m.digest(&value, e.command)
			if hash != hashOf(t, loaded) || hashes[hash] || digests[digest] {
				t.Errorf("%#v: hash %x, loaded %x; hash seen %v, digest seen %v", value, hash, hashOf(t, loaded), hashes[hash], digests[digest])
			}
			hashes[hash], digests[digest] = true, true
		}
	}
}

// directory has a field with each tag.
type directory struct {
	Names    []string
	Position map[string]int `typed:"derived"`
	Cache    string         `typed:"-"`
	Token    string         `json:"-" typed:"-"`
	Password string         `json:"-" typed:"keep"`
}

func (d *directory) Rebuild() error {
	d.Position = map[string]int{}
	for i, name := range d.Names {
		if name == "" {
			return errors.New("empty name")
		}
		d.Position[name] = i
	}
	return nil
}

func TestTagsDecideWhatIsStored(t *testing.T) {
	s := directory{Names: []string{"a", "b"}, Cache: "cache", Token: "token", Password: "password"}
	m := holding(t, &s, Options{})
	got, err := loadAs[directory](t, saved(t, m), Options{})
	want := directory{Names: s.Names, Position: map[string]int{"a": 0, "b": 1}, Password: "password"}
	if err != nil || !reflect.DeepEqual(*got, want) || stateHash(t, *got) != stateHash(t, s) {
		t.Errorf("got %+v, %v; want %+v with the same hash", *got, err, want)
	}
	s.Names[0] = ""
	wantError(t, m.Save(io.Discard), statemachine.ErrUnsavable, "empty name")
}

func TestWrongTagsAreRefused(t *testing.T) {
	type withoutRebuild directory
	type misspelled struct {
		Index int `typed:"derive"`
	}
	wantError(t, newError[withoutRebuild](), muster.ErrConfig, "Position is derived")
	wantError(t, newError[misspelled](), muster.ErrConfig, "misspelled.Index")
}

func TestStoredFieldCanBecomeDerived(t *testing.T) {
	old := struct {
		Names    []string
		Position map[string]int
	}{[]string{"a"}, map[string]int{"outdated": 1}}
	for _, opt := range []Options{{}, {Codec: gobCodec{}}} {
		for _, format := range []int{format1, format2} {
			got, err := loadAs[directory](t, savedIn(t, format, captureOf(t, &old, opt)), opt)
			if err != nil || !reflect.DeepEqual(got.Position, map[string]int{"a": 0}) {
				t.Errorf("format %d, codec %T: got %+v, %v", format, opt.Codec, *got, err)
			}
		}
	}
}

// Encoding a protobuf message changes its unexported fields, which must not count as another state.
func TestMessagesSurviveBackupAndRestart(t *testing.T) {
	type documents struct{ ByName map[string]*structpb.Struct }
	put := func(s *documents, d *structpb.Struct, _ Info) (*structpb.Struct, error) {
		s.ByName[d.GetFields()["name"].GetStringValue()] = d
		return d, nil
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, version, on := t.Context(), 0, map[string]*Replica[documents, *structpb.Struct, *structpb.Struct]{}
		c := mustertest.New(t, mustertest.Options{
			Config: func(_ string, cfg *muster.Config) { cfg.AppVersion = version },
			Machine: func(name string) statemachine.Machine {
				var err error
				if on[name], err = New(put, &Options{AppVersion: version}); err != nil {
					t.Fatal(err)
				}
				return on[name].Machine()
			},
			Start: func(m *mustertest.Member) func() { on[m.Name].Attach(m.Node); return nil },
		})
		c.Start()
		c.Ready(ctx)
		for i, name := range []string{"a", "b"} {
			d, err := structpb.NewStruct(map[string]any{"name": name, "list": []any{1, nil, map[string]any{}}})
			if err != nil {
				t.Fatal(err)
			}
			if got, err := on["n1"].Submit(ctx, d); err != nil || !proto.Equal(got, d) {
				t.Fatalf("got %v, %v; want %v", got, err, d)
			}
			if _, err := c.Member("n1").Backup(ctx, io.Discard); err != nil {
				t.Fatal(err)
			}
			c.Agree(ctx)
			c.Stop(ctx, c.Founders()...)
			version = i
			c.Start()
			c.Ready(ctx)
			c.Agree(ctx)
			kept := false
			if err := on["n1"].Read(ctx, func(s *documents) { kept = proto.Equal(s.ByName[name], d) }); err != nil || !kept {
				t.Errorf("document %s is lost or changed: %v", name, err)
			}
		}
	})
}
