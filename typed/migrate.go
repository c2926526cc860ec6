package typed

import (
	"fmt"
	"reflect"

	"github.com/musterhq/muster/typed/internal/exact"
)

// Dropped is the type of a field whose data the program no longer needs. A member refuses a snapshot or a command
// with data for a field that doesn't exist. To discard that data on purpose, raise the application version, and keep
// the name of the field:
//
//	Notes typed.Dropped `json:",omitzero"`
type Dropped struct{ _ exact.Dropped }

// UnmarshalJSON ignores the data.
func (*Dropped) UnmarshalJSON([]byte) error { return nil }

// A Migration converts the state of earlier versions of a program; see [Migrate].
type Migration struct {
	version  int
	from, to reflect.Type
	convert  func(old, state any) error
	earlier  *Migration // converts to the type from; may be nil
}

// Migrate returns a migration for [Options.Migration]. It applies to snapshots written by application version v or
// lower. Such a snapshot is decoded into an Old and passed to convert, which fills in an empty state. If convert
// returns an error, the snapshot is rejected.
//
// Each member converts its own snapshot, and then applies the rest of its log with the new apply function. So convert
// must be deterministic, and must produce the state that the new function would have built from the same commands.
func Migrate[Old, S any](v int, convert func(old *Old, state *S) error) *Migration {
	return &Migration{version: v, from: reflect.TypeFor[Old](), to: reflect.TypeFor[S](), convert: func(old, state any) (err error) {
		defer exact.Recover(&err)
		return convert(old.(*Old), state.(*S))
	}}
}

// Then returns a migration that runs m if the snapshot needs that, and then next, which is for a later version:
//
//	typed.Migrate(1, fromV1ToV2).Then(typed.Migrate(2, fromV2ToV3))
func (m *Migration) Then(next *Migration) *Migration {
	if next == nil {
		return m
	}
	chained := *next
	chained.earlier = m.Then(next.earlier)
	return &chained
}

// check verifies that m produces the given type, and that its source version is in [0, below). m may be nil.
func (m *Migration) check(to reflect.Type, below int, codec Codec) error {
	switch {
	case m == nil:
		return nil
	case m.to != to:
		return fmt.Errorf("the migration from version %d converts to %v, but a %v is needed", m.version, m.to, to)
	case m.version < 0 || m.version >= below:
		return fmt.Errorf("the version of a migration is %d, but must be at least 0 and less than %d, "+
			"which is Config.AppVersion or the version of the next migration", m.version, below)
	}
	if _, err := newCoder(m.from, codec); err != nil {
		return fmt.Errorf("the migration from version %d: %w", m.version, err)
	}
	return m.earlier.check(m.from, m.version, codec)
}

// covers reports whether m applies to snapshots written by the given application version. m may be nil.
func (m *Migration) covers(writer int) bool { return m != nil && writer <= m.version }

// migrate decodes the state of an earlier version, and converts it.
func (m *Migration) migrate(encoded encodedState, codec Codec, state any) (err error) {
	old := reflect.New(m.from).Interface()
	exact.MakeMaps(old)
	c, _ := newCoder(m.from, codec) // check has returned the error
	if m.earlier.covers(encoded.writer) {
		if err := m.earlier.migrate(encoded, codec, old); err != nil {
			return err
		}
	} else {
		err = encoded.decode(c, old)
	}
	if err == nil {
		err = c.rebuild(old)
	}
	if err == nil {
		err = m.convert(old, state)
	}
	if err != nil {
		return fmt.Errorf("migrate from %v: %w", m.from, err)
	}
	return nil
}
