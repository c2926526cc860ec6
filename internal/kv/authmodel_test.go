package kv

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// authModel is a list of granted permissions that is searched for every check.
type authModel struct {
	roles map[string]map[[2]string]authpb.Permission_Type
	users map[string]map[string]bool
}

// may reports whether the user has permission for each of the keys.
func (m authModel) may(user string, write bool, keys []string) bool {
	if m.users[user]["root"] {
		return true
	}
	for _, k := range keys {
		allowed := false
		for role := range m.users[user] {
			for r, kind := range m.roles[role] {
				wrong := authpb.WRITE
				if write {
					wrong = authpb.READ
				}
				allowed = allowed || kind != wrong && modelIn(k, []byte(r[0]), []byte(r[1]))
			}
		}
		if !allowed {
			return false
		}
	}
	return true
}

// change returns a random request and applies it to the model.
func (m authModel) change(rnd *rand.Rand) proto.Message {
	user, role := pick(rnd, "ann", "bob", "root2"), pick(rnd, "r1", "r2", "r3", "root")
	key, end := pick(rnd, "a", "b", "c", "d"), pick(rnd, "", "", "b", "c", "d", "e", "\x00")
	if end != "" && end != "\x00" && end <= key {
		end = ""
	}
	there := m.roles[role] != nil
	switch rnd.IntN(12) {
	case 0:
		if m.users[user] == nil {
			m.users[user] = map[string]bool{}
		}
		return &pb.AuthUserAddRequest{Name: user}
	case 1:
		if rnd.IntN(3) == 0 {
			delete(m.users, user)
			return &pb.AuthUserDeleteRequest{Name: user}
		}
		return &pb.AuthUserChangePasswordRequest{Name: user, HashedPassword: "eA=="}
	case 2, 3:
		if m.users[user] != nil && (there || role == "root") {
			m.users[user][role] = true
		}
		return &pb.AuthUserGrantRoleRequest{User: user, Role: role}
	case 4:
		delete(m.users[user], role)
		return &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}
	case 5, 6:
		if !there {
			m.roles[role] = map[[2]string]authpb.Permission_Type{}
		}
		return &pb.AuthRoleAddRequest{Name: role}
	case 7:
		if role == "root" || rnd.IntN(2) == 0 {
			return &pb.AuthEnableRequest{} // already enabled
		}
		if there {
			delete(m.roles, role)
			for _, roles := range m.users {
				delete(roles, role)
			}
		}
		return &pb.AuthRoleDeleteRequest{Role: role}
	case 8:
		delete(m.roles[role], [2]string{key, end})
		r := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: []byte(key)}
		if end != "" {
			r.RangeEnd = []byte(end)
		}
		return r
	}
	kind := pick(rnd, authpb.READ, authpb.WRITE, authpb.READWRITE)
	if there {
		m.roles[role][[2]string{key, end}] = kind
	}
	return grant(role, key, end, kind)
}

// TestAuthModel checks that the store permits the same requests as the model, also
// after a restart, and that the stored records don't depend on how commands are
// grouped into Apply calls.
func TestAuthModel(t *testing.T) {
	depth.NoRace(t)
	var keys []string
	for _, k := range []string{"a", "b", "c", "d", "e"} {
		keys = append(keys, k, k+"\x00", k+"m")
	}
	for seed := range uint64(depth.Share(8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rnd := rand.New(rand.NewPCG(seed, 9))
			d, _ := newAuthDriver(t)
			for _, name := range []string{"ann", "bob"} {
				must(t, d.doAs(d.callerNamed("root"), &pb.AuthUserDeleteRequest{Name: name}).Err)
			}
			m := authModel{map[string]map[[2]string]authpb.Permission_Type{"ab": {}}, map[string]map[string]bool{}}
			compare := func(a *Auth) {
				t.Helper()
				for range 10 {
					key, end := pick(rnd, "a", "b", "c", "d"), pick(rnd, "", "", "b", "c", "d", "e")
					if end != "" && end <= key {
						end = ""
					}
					var within []string
					for _, k := range keys {
						if modelIn(k, []byte(key), []byte(end)) {
							within = append(within, k)
						}
					}
					user := pick(rnd, "ann", "bob", "root2")
					who := Caller{Name: user, Revision: a.Revision()}
					for _, write := range []bool{false, true} {
						ask := a.MayRead
						if write {
							ask = a.MayWrite
						}
						err := ask(who, []byte(key), []byte(end))
						if err != nil && !errors.Is(err, ErrPermissionDenied) || (err == nil) != m.may(user, write, within) {
							t.Fatalf("%s, write %v, [%s,%q): %v; the model returns %v for %v",
								user, write, key, end, err, m.may(user, write, within), m)
						}
					}
				}
			}
			var log []statemachine.Entry
			for range 300 {
				r := m.change(rnd)
				before := d.Auth().Revision()
				got := d.doAs(d.callerNamed("root"), r)
				if same := d.Auth().Revision() == before; got.Err != nil && !same {
					t.Fatalf("%v was refused with %v, but increased the revision", r, got.Err)
				}
				cmd, err := Encode(r)
				must(t, err)
				log = append(log, statemachine.Entry{Index: d.index, Command: EncodeAs(Caller{Name: "root"}, cmd)})
				compare(d.Auth())
			}
			if got, want := d.Auth().Users(), len(m.users)+1; len(got) != want {
				t.Errorf("users %v, want %d", got, want)
			}

			other := newDriver(t)
			first, _ := newAuthDriver(t)
			for _, name := range []string{"ann", "bob"} {
				must(t, first.doAs(first.callerNamed("root"), &pb.AuthUserDeleteRequest{Name: name}).Err)
			}
			must(t, other.opt.FS.MkdirAll("image", 0o755))
			must(t, first.opt.FS.MkdirAll("image", 0o755))
			must(t, first.Checkpoint("image"))
			_, err := vfs.Clone(first.opt.FS, other.opt.FS, "image", "image")
			must(t, err)
			must(t, other.Restore("image", first.index))
			_, err = other.Apply(d.index, log)
			must(t, err)
			if a, b := authRecords(t, d.Store), authRecords(t, other.Store); !slices.Equal(a, b) {
				t.Errorf("two stores that applied the same commands have the records\n%q\n%q", a, b)
			}
			compare(other.Auth())
			must(t, other.applier().loadAuth(other.engine().Live()))
			compare(other.Auth())
		})
	}
}

// authRecords returns the stored records about users and roles, in order.
func authRecords(t *testing.T, s *Store) (out []string) {
	t.Helper()
	must(t, engine.Scan(s.engine().Live().DB, []byte("u"), []byte("v"), func(k, v []byte) error {
		out = append(out, fmt.Sprintf("%s=%s", k, v))
		return nil
	}))
	return out
}
