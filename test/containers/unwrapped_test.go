package containers

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"

	"github.com/emirpasic/gods/lists/arraylist"
	"github.com/emirpasic/gods/lists/doublylinkedlist"
	"github.com/emirpasic/gods/trees/redblacktree"
	orderedmap "github.com/wk8/go-ordered-map/v2"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/test/containers/account"
	"github.com/musterhq/muster/typed"
)

func wantRefusal[S any](t *testing.T, text string) {
	t.Helper()
	_, err := typed.New(func(*S, int, typed.Info) (int, error) { return 0, nil }, nil)
	if !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), text) {
		t.Errorf("%T: got %v, want %q", new(S), err, text)
	}
}

func TestContainerOfALibraryIsRefusedWithoutAMethod(t *testing.T) {
	const text = "the method Hash() uint64"
	wantRefusal[encoded[googleTree]](t, text)
	wantRefusal[encoded[tidwallTree]](t, text)
	wantRefusal[encoded[orderedMap]](t, text)
	wantRefusal[encoded[redBlackTree]](t, text)
	wantRefusal[encoded[linkedList]](t, text)
	wantRefusal[encoded[ring]](t, text)
	wantRefusal[encoded[radixTree]](t, text)
	wantRefusal[struct {
		M *orderedmap.OrderedMap[int, int]
	}](t, text)
	wantRefusal[struct{ L *arraylist.List }](t, text)
	wantRefusal[struct{ T *redblacktree.Tree }](t, text)
}

func TestTagDoesNotHideTheFieldsOfOwnItems(t *testing.T) {
	type withUnexported struct {
		Records *orderedmap.OrderedMap[int, record] `typed:"json"`
	}
	type withKept struct {
		Jobs *orderedmap.OrderedMap[int, Job] `typed:"json"`
	}
	wantRefusal[withUnexported](t, "Records.pairs is a container")
	wantRefusal[withKept](t, "Jobs.pairs is a container")
}

// These libraries have methods for JSON, so a tag can take the place of a wrapper.
func TestTagTrustsTheJSONOfALibrary(t *testing.T) {
	type tagged struct {
		Entries *orderedmap.OrderedMap[int, *entry] `typed:"json"`
		values  map[string]*doublylinkedlist.List   `typed:"json"`
		Latest  *entry
	}
	m := newMember[tagged](t, nil)
	m.apply(func(s *tagged) {
		s.Entries, s.values = orderedmap.New[int, *entry](), map[string]*doublylinkedlist.List{"a": doublylinkedlist.New("b")}
		s.Entries.Set(1, &entry{Owner: "c"})
	})
	reloaded(t, m).read(func(s *tagged) {
		if got := fmt.Sprint(s.Entries.Value(1).Owner, s.values["a"].Values()); got != "c[b]" {
			t.Errorf("got %q", got)
		}
	})
	m.apply(func(s *tagged) { s.Latest = s.Entries.Value(1) })
	if err := m.Checkpoint(t.TempDir()); !errors.Is(err, statemachine.ErrUnsavable) || !strings.Contains(err.Error(), "no longer shares") {
		t.Errorf("a record that the library shares with another field: %v", err)
	}
}

// wrappedMap adds a Hash method to the ordered map of another module.
type wrappedMap struct {
	Map *orderedmap.OrderedMap[int, int]
}

func (w wrappedMap) MarshalJSON() ([]byte, error)     { return json.Marshal(w.Map) }
func (w *wrappedMap) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &w.Map) }

func (w *wrappedMap) Hash() (sum uint64) {
	for pair := w.Map.Oldest(); pair != nil; pair = pair.Next() {
		sum = sum*31 + uint64(pair.Key<<16+pair.Value)
	}
	return sum
}

// During a rolling upgrade, the program without the wrapper must load the snapshots of the one with it.
func TestWrapperKeepsTheEncodingOfItsContainer(t *testing.T) {
	type former struct {
		Counts *orderedmap.OrderedMap[int, int] `typed:"json"`
	}
	m, dir := newMember[struct{ Counts wrappedMap }](t, nil), t.TempDir()
	m.apply(func(s *struct{ Counts wrappedMap }) {
		s.Counts.Map = orderedmap.New[int, int]()
		s.Counts.Map.Set(1, 20)
	})
	check(t, m.Checkpoint(dir))
	old := newMember[former](t, nil)
	check(t, old.Restore(dir, 1))
	old.read(func(s *former) {
		if s.Counts.Value(1) != 20 {
			t.Errorf("got %v", s.Counts.Value(1))
		}
	})
}

type (
	// embeddedUser and hiddenUser are wrappers whose encoding has the password.
	embeddedUser struct{ account.User }
	hiddenUser   struct{ user account.User }
	// nameOnly is a wrapper that leaves it out.
	nameOnly struct{ user account.User }
	// validated and userList are no wrappers: one only decodes, and the other is a collection.
	validated struct{ User account.User }
	userList  struct{ users []account.User }
)

func marshalUser(u account.User) ([]byte, error)       { return gobCodec{}.Marshal(u) }
func (u *embeddedUser) MarshalBinary() ([]byte, error) { return marshalUser(u.User) }
func (u *embeddedUser) UnmarshalBinary(b []byte) error { return gobCodec{}.Unmarshal(b, &u.User) }
func (u *hiddenUser) MarshalBinary() ([]byte, error)   { return marshalUser(u.user) }
func (u *hiddenUser) UnmarshalBinary(b []byte) error   { return gobCodec{}.Unmarshal(b, &u.user) }
func (u *nameOnly) MarshalText() ([]byte, error)       { return []byte(u.user.Name), nil }
func (u *nameOnly) UnmarshalText(text []byte) error    { u.user.Name = string(text); return nil }
func (v *validated) UnmarshalJSON([]byte) error        { return nil }
func (l *userList) MarshalText() ([]byte, error)       { return fmt.Append(nil, len(l.users)), nil }
func (l *userList) UnmarshalText([]byte) error         { return nil }
func (l *userList) Hash() uint64                       { return fnv.New64().Sum64() }

func TestTagOrWrapperSettlesTheExcludedFieldsOfALibrary(t *testing.T) {
	const text = "Password is tagged"
	wantRefusal[struct{ User account.User }](t, text)
	wantRefusal[struct{ Users userList }](t, text)
	wantRefusal[struct{ User validated }](t, text)
	wantRefusal[nameOnly](t, text) // a state with one field is no wrapper
	wantRefusal[struct {
		Kept  account.User `typed:"keep"`
		Other account.User
	}](t, "Other.Login."+text)

	type state struct {
		Kept     []account.User `typed:"keep"`
		Last     []account.User `typed:"keep"`
		Public   *account.User  `typed:"json"`
		Embedded embeddedUser
		Hidden   hiddenUser
		NameOnly nameOnly
	}
	user := account.User{Name: "name", Login: account.Login{Password: "secret"}}
	m := newMember[state](t, nil)
	m.apply(func(s *state) {
		*s = state{Kept: []account.User{user, user}, Public: new(user), Embedded: embeddedUser{user}, Hidden: hiddenUser{user}}
		s.Last, s.NameOnly.user = s.Kept[1:], user
	})
	reloaded(t, m).read(func(s *state) {
		if s.Kept[0] != user || s.Last[0] != user || s.Embedded.User != user || s.Hidden.user != user || *s.Public != (account.User{Name: "name"}) {
			t.Errorf("got %+v, %+v", s, s.Public)
		}
	})
}
