// Package auth holds etcd's users, roles and permissions, and the rules by which
// requests change them. It has no storage: [Load] reads the state from records, and
// [State.Apply] returns the records that a request changes.
package auth

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// rootName is the name of the user and of the role that have all permissions.
const rootName = "root"

// The auth settings, each user and each role are stored as separate records. One of these
// bytes in a record's Pebble key gives the record's type.
const (
	settingsKind = 's' // no name; an AuthStatusResponse with Enabled and AuthRevision
	userKind     = 'u' // an authpb.User
	roleKind     = 'r' // an authpb.Role
)

// State holds all users, roles and permissions at one point of the log, and whether
// authentication is enabled. It is immutable, and any goroutine may use it. Values that
// its methods return must not be modified.
type State struct {
	enabled  bool
	revision uint64
	users    map[string]*account
	roles    map[string]*authpb.Role
}

// account is a user together with the permissions of its roles.
type account struct {
	*authpb.User
	root        bool
	since       uint64 // a revision at which the user had this password; it is not stored, and so differs between members
	read, write keyrange.Spans
}

// New returns a state without users and roles. Its revision is 1.
func New() *State {
	return &State{revision: 1, users: map[string]*account{}, roles: map[string]*authpb.Role{}}
}

// Load reads a state from stored records. scan must call visit for every record with
// lower <= key < upper.
func Load(scan func(lower, upper []byte, visit func(key, value []byte) error) error) (*State, error) {
	s := New()
	load := func(kind byte, m proto.Message, add func()) error {
		lower, upper := mvcc.AuthBounds(kind)
		return scan(lower, upper, func(key, value []byte) error {
			if err := proto.Unmarshal(value, m); err != nil {
				return fmt.Errorf("damaged store: can't decode %T %q: %w", m, key[2:], err)
			}
			add()
			return nil
		})
	}
	var settings pb.AuthStatusResponse
	var role authpb.Role
	var user authpb.User
	err := errors.Join(
		load(settingsKind, &settings, func() { s.enabled, s.revision = settings.GetEnabled(), settings.GetAuthRevision() }),
		load(roleKind, &role, func() { s.roles[string(role.GetName())] = proto.CloneOf(&role) }),
		load(userKind, &user, func() { s.users[string(user.GetName())] = s.account(proto.CloneOf(&user)) }),
	)
	return s, err
}

// Enabled reports whether authentication is enabled. If not, everything is permitted.
func (s *State) Enabled() bool { return s.enabled }

// Revision returns the number of the last change of users and roles, starting at 1.
func (s *State) Revision() uint64 { return s.revision }

// User returns the user with this name, if it exists.
func (s *State) User(name string) (*authpb.User, bool) {
	if u := s.users[name]; u != nil {
		return u.User, true
	}
	return nil, false
}

// Predates reports whether c authenticated before the user c.Name was created or got its current password. These
// revisions are not stored, so [Load] and [Replace] treat users as newly created. The result may thus differ between
// members, and must not decide how a command is applied.
func (s *State) Predates(c Caller) bool {
	u := s.users[c.Name]
	return u != nil && c.Revision < u.since
}

// SameUser reports whether the named user has the same password and permissions in both states. The later state must be
// the result of applying commands to s. SameUser may return false if a change was made and then undone.
func SameUser(s, later *State, name string) bool { return s.users[name] == later.users[name] }

// Common returns the intersection of two auth states: it grants only the permissions, and accepts only the passwords,
// that are in both. The result has the revision of s. Use it only for access checks, because its roles may list more
// permissions than it grants.
func Common(s, later *State) *State {
	if !later.enabled {
		return s
	}
	both := *later
	if s.enabled {
		both.users, both.roles = map[string]*account{}, s.roles
		for name, u := range s.users {
			if v := later.users[name]; v != nil {
				both.users[name] = u.common(v)
			}
		}
	}
	both.revision = s.revision
	return &both
}

// common returns an account with only the permissions and password that both accounts share; see [Common].
func (u *account) common(later *account) *account {
	if u == later {
		return u
	}
	both := *u
	both.root = u.root && later.root
	if u.root {
		both.read, both.write = later.read, later.write
	} else if !later.root {
		both.read, both.write = u.read.Intersect(later.read), u.write.Intersect(later.write)
	}
	if !bytes.Equal(u.GetPassword(), later.GetPassword()) {
		both.User = proto.CloneOf(u.User)
		both.Password = nil // matches no password
	}
	return &both
}

// Role returns the role with this name, if it exists. The root role has all permissions,
// although the result does not list them.
func (s *State) Role(name string) (*authpb.Role, bool) {
	r, ok := s.roles[name]
	return r, ok
}

// HasRole reports whether the user has the role.
func (s *State) HasRole(user, role string) bool {
	u := s.users[user]
	return u != nil && slices.Contains(u.GetRoles(), role)
}

// Users returns the names of all users, sorted.
func (s *State) Users() []string { return slices.Sorted(maps.Keys(s.users)) }

// Roles returns the names of all roles, sorted.
func (s *State) Roles() []string { return slices.Sorted(maps.Keys(s.roles)) }

// account builds u's account by merging the permissions of its roles. Roles that don't exist are ignored.
func (s *State) account(u *authpb.User) *account {
	root := slices.Contains(u.GetRoles(), rootName)
	a := &account{User: u, root: root, since: s.revision}
	a.read, a.write = keyrange.Granted(u, s.Role)
	if old := s.users[string(u.GetName())]; old != nil {
		a.since = old.since
		if !bytes.Equal(old.GetPassword(), u.GetPassword()) {
			a.since = s.revision + 1 // the revision that this change gets
		}
	}
	return a
}
