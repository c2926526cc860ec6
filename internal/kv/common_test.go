package kv

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

func TestCommonPermitsExactlyWhatEachStatePermits(t *testing.T) {
	depth.NoRace(t)
	s, random := openDriver(t, Options{FS: vfs.NewMem()}).Store, rand.New(rand.NewPCG(1, 2))
	ranges := [][2]string{{"a", ""}, {"b", ""}, {"a", "c"}, {"b", "d"}, {"c", "e"}, {"a", "e"}, {"b", "\x00"}, {"d", "\x00"}}
	permits := func(a *Auth) (out []bool) {
		ann := Caller{Name: "ann", Revision: math.MaxUint64}
		for _, r := range ranges {
			out = append(out, a.MayRead(ann, []byte(r[0]), []byte(r[1])) == nil, a.MayWrite(ann, []byte(r[0]), []byte(r[1])) == nil)
		}
		return append(out, a.MayAdminister(ann) == nil, a.MayAdminister(Caller{}) == nil)
	}
	draw := func() proto.Message {
		role, keys := []string{"r1", "r2", "r1", "r2", "root"}[random.IntN(5)], ranges[random.IntN(len(ranges))]
		perm := &authpb.Permission{PermType: authpb.Permission_Type(random.IntN(3)), Key: []byte(keys[0]), RangeEnd: []byte(keys[1])}
		if rare := random.IntN(60); rare < 3 {
			return []proto.Message{&pb.AuthDisableRequest{}, &pb.AuthUserDeleteRequest{Name: "ann"}, &pb.AuthRoleDeleteRequest{Role: "r1"}}[rare]
		}
		return []proto.Message{
			&pb.AuthEnableRequest{}, &pb.AuthUserAddRequest{Name: "ann"}, &pb.AuthRoleAddRequest{Name: role},
			&pb.AuthUserGrantRoleRequest{User: "ann", Role: role}, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: role},
			&pb.AuthRoleGrantPermissionRequest{Name: role, Perm: perm},
			&pb.AuthRoleRevokePermissionRequest{Role: role, Key: perm.Key, RangeEnd: perm.RangeEnd},
		}[random.IntN(7)]
	}
	entries := previewAuth(t, s, 1, enableAuthRequests...)
	_, err := s.Apply(1, entries)
	must(t, err)
	for index := uint64(2); index < 4000; {
		entries = nil
		for range 1 + random.IntN(12) {
			entries = append(entries, previewAuth(t, s, index, draw())...)
			index++
		}
		got, want := permits(s.AuthOutlook(math.MaxUint64).Common), permits(s.Auth())
		for i, e := range entries {
			_, err := s.Apply(e.Index, entries[i:i+1])
			must(t, err)
			for j, ok := range permits(s.Auth()) {
				want[j] = want[j] && ok
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("before index %d: got %v, want %v", index, got, want)
		}
	}
}

func TestCommonIncludesTheUsersOfAMigration(t *testing.T) {
	s := openDriver(t, Options{FS: vfs.NewMem()}).Store
	preview := func(index uint64, step migrationstate.Step) AuthOutlook {
		command, err := EncodeMigration(&step)
		must(t, err)
		s.Preview(index, []statemachine.Entry{{Index: index, Command: command}})
		return s.AuthOutlook(math.MaxUint64)
	}
	// A lone survivor of a migration without users must still serve its snapshot.
	if o := preview(1, migrationstate.Step{Changes: created("a", 2, 0), Auth: &etcdsnap.Auth{}}); o.Partial || o.Common.Enabled() {
		t.Errorf("without users: %+v", o)
	}
	users := &etcdsnap.Auth{Enabled: true, Revision: 5, Users: []*authpb.User{{Name: []byte("root"), Roles: []string{"root"}}}}
	o := preview(2, migrationstate.Step{Auth: users})
	if o.Partial || o.Common.MayAdminister(Caller{}) == nil || o.Common.MayAdminister(Caller{Name: "root"}) != nil {
		t.Errorf("with users: %+v", o)
	}
	previewAuth(t, s, 3, &pb.AuthUserDeleteRequest{Name: "ann"})
	if !s.AuthOutlook(math.MaxUint64).Partial {
		t.Error("the effect of a command after a step can't be known")
	}
}
