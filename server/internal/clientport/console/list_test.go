package console

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/statemachine"
)

// testStore is a store in memory that counts the keys that its streams send or count.
type testStore struct {
	*kv.Store
	t       *testing.T
	index   uint64
	visited int
}

func newStore(t *testing.T, keys []string) *testStore {
	s := &testStore{Store: kv.New(kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, FlushBytes: 1 << 20}), t: t}
	if _, err := s.Open("/"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	for _, key := range keys {
		s.apply(kv.Encode(&pb.PutRequest{Key: []byte(key)}))
	}
	return s
}

func (s *testStore) apply(command []byte, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
	s.index++
	results, err := s.Apply(s.index, []statemachine.Entry{{Index: s.index, Command: command, Wanted: true}})
	if err != nil || results[0].(kv.Reply).Err != nil {
		s.t.Fatal(results, err)
	}
}

func (s *testStore) RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error {
	return s.Store.RangeStream(ctx, r, chunk, func(part *pb.RangeResponse) error {
		s.visited += max(len(part.Kvs), int(part.Count))
		return send(part)
	})
}

// addUser enables authentication, and returns a user with the permissions.
func (s *testStore) addUser(permissions []*authpb.Permission) user {
	for _, name := range []string{"root", "ann"} {
		for _, r := range []proto.Message{
			&pb.AuthRoleAddRequest{Name: name},
			&pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}},
			&pb.AuthUserGrantRoleRequest{User: name, Role: name},
		} {
			s.apply(kv.Encode(r))
		}
	}
	for _, p := range permissions {
		s.apply(kv.Encode(&pb.AuthRoleGrantPermissionRequest{Name: "ann", Perm: p}))
	}
	s.apply(kv.Encode(&pb.AuthEnableRequest{}))
	return user{s.Auth(), kv.Caller{Name: "ann", Revision: s.Auth().Revision()}}
}

// listAll returns the entries of all pages.
func (s *testStore) listAll(u user, r listRequest) (names []string) {
	for {
		page, err := (&Console{Store: s}).listPage(s.t.Context(), u, r)
		if err != nil {
			s.t.Fatal(err)
		}
		for _, e := range page.Entries {
			names = append(names, string(e.Key))
		}
		if r.From = page.Next; r.From == nil {
			return names
		}
	}
}

func TestListSkipsTheKeysInFolders(t *testing.T) {
	var keys []string
	for i := range 3000 {
		keys = append(keys, fmt.Sprintf("%d/%d", i%3, i))
	}
	s := newStore(t, keys)
	if got := s.listAll(user{auth: s.Auth()}, listRequest{}); len(got) != 3 || s.visited != 3 {
		t.Errorf("listed %q after visiting %d keys, want 3 folders and 3 keys", got, s.visited)
	}
}

// An empty list means that there are no keys only if the user may read all of them.
func TestListSaysWhetherThePrefixIsReadable(t *testing.T) {
	s := newStore(t, nil)
	u := s.addUser([]*authpb.Permission{{Key: []byte("a/"), RangeEnd: []byte("a0")}})
	for prefix, want := range map[string]string{"": "some", "a": "some", "a/": "all", "a/b": "all", "b": "none"} {
		page, err := (&Console{Store: s}).listPage(t.Context(), u, listRequest{Prefix: []byte(prefix)})
		if err != nil || page.Readable != want {
			t.Errorf("prefix %q: readable is %q, %v; want %q", prefix, page.Readable, err, want)
		}
	}
}

// A folder's name must not show either, unless the user may read a key in the folder.
func TestListHasExactlyTheReadableKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	word := func(maxLen int) []byte {
		b := make([]byte, 1+random.IntN(maxLen))
		for i := range b {
			b[i] = "\x00/0a\xff"[random.IntN(5)]
		}
		return b
	}
	for range 30 {
		var keys []string
		for range 500 {
			keys = append(keys, string(word(5)))
		}
		slices.Sort(keys)
		var permissions []*authpb.Permission
		for range 4 {
			key := word(2)
			end := [][]byte{nil, {0}, keyrange.Prefix(key).To, slices.Concat(key, word(2))}[random.IntN(4)]
			permissions = append(permissions, &authpb.Permission{PermType: authpb.Permission_Type(random.IntN(3)), Key: key, RangeEnd: end})
		}
		s := newStore(t, keys)
		u := s.addUser(permissions)
		for _, r := range []listRequest{{}, {Flat: true}, {Prefix: word(2)}, {Prefix: word(1), Flat: true}} {
			var want []string
			for _, key := range keys {
				rest, ok := strings.CutPrefix(key, string(r.Prefix))
				if !ok || u.auth.MayRead(u.caller, []byte(key), nil) != nil {
					continue
				}
				if !r.Flat {
					rest = strings.SplitAfter(rest, "/")[0]
				}
				want = append(want, string(r.Prefix)+rest)
			}
			want = slices.Compact(want)
			if got := s.listAll(u, r); !slices.Equal(got, want) {
				t.Fatalf("%+v with %v:\n got %q\nwant %q", r, permissions, got, want)
			}
		}
	}
}
