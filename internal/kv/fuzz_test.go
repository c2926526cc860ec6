package kv

import (
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// FuzzApply checks that no damaged command of a known kind panics or stops the
// member, and that the store can be opened afterwards.
func FuzzApply(f *testing.F) {
	t := requests{Rand: newRand(1), rev: 10}
	for range 30 {
		f.Add(encode(f, t.write()))
	}
	add := func(cmd []byte, err error) {
		must(f, err)
		f.Add(cmd)
		f.Add(EncodeAs(Caller{Name: "root", Revision: 5}, cmd))
	}
	add(EncodeLeaseExpiry(1, 7))
	add(Encode(&pb.PutRequest{Key: []byte("k"), Lease: 7}))
	for _, r := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="}, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthRoleAddRequest{Name: "r"}, grant("r", "a", "b", authpb.READWRITE), &pb.AuthEnableRequest{},
		&pb.InternalAuthenticateRequest{Name: "root", SimpleToken: "t"}, &pb.AuthDisableRequest{},
	} {
		add(Encode(r))
	}
	d := newDriver(f)
	f.Fuzz(func(t *testing.T, cmd []byte) {
		if !isKnown(cmd) {
			return
		}
		d.TB = t
		if _, err := d.applyRaw(cmd); err != nil {
			t.Fatal(err)
		}
		d.checkCachedState(t, nil)
	})
}
