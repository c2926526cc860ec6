package kv

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/auth"
)

// newAuthState returns a state with authentication enabled. The user ann may read and write
// the keys a and b.
func newAuthState(t *testing.T) *auth.State {
	t.Helper()
	s := auth.New()
	for i, r := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthUserAddRequest{Name: "ann", HashedPassword: "eA=="},
		&pb.AuthRoleAddRequest{Name: "ab"},
		&pb.AuthRoleGrantPermissionRequest{
			Name: "ab", Perm: &authpb.Permission{Key: []byte("a"), RangeEnd: []byte("c"), PermType: authpb.READWRITE},
		},
		&pb.AuthUserGrantRoleRequest{User: "ann", Role: "ab"},
		&pb.AuthEnableRequest{},
	} {
		next, _, _, err := s.Apply(r, uint64(i), nil)
		if err != nil {
			t.Fatalf("%v: %v", r, err)
		}
		s = next
	}
	return s
}

// TestLeasePermissionIsCheckedOnce checks that a transaction checks the keys of a
// lease once, regardless of how many of its puts use the lease. A lease may have
// very many keys.
func TestLeasePermissionIsCheckedOnce(t *testing.T) {
	s, visits := newAuthState(t), map[int64]int{}
	c := s.Check(auth.Caller{Name: "ann", Revision: s.Revision()}, func(id int64, visit func(key []byte) error) error {
		visits[id]++
		for _, key := range map[int64][]string{7: {"a"}, 8: {"a", "x"}}[id] {
			if err := visit([]byte(key)); err != nil {
				return err
			}
		}
		return nil
	})
	put := func(lease int64) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("b"), Lease: lease}}}
	}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{put(7)}}}}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{put(7), put(7), nested}}
	if err := c.Txn(txn); err != nil || visits[7] != 1 {
		t.Errorf("%v; checked %d times", err, visits[7])
	}
	txn.Failure = []*pb.RequestOp{put(8)}
	for range 2 {
		if err := c.Txn(txn); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("with a lease that has keys of other users: %v", err)
		}
	}
}

// TestAuthRecordsHoldTheState checks that the records of all changes contain the whole state.
func TestAuthRecordsHoldTheState(t *testing.T) {
	s := newAuthState(t)
	_, records, _, err := s.Apply(&pb.AuthRoleRevokePermissionRequest{Role: "ab", Key: []byte("a"), RangeEnd: []byte("c")}, 9, nil)
	if err != nil || len(records) != 2 {
		t.Fatalf("%d records, want the role and the settings: %v", len(records), err)
	}
	loaded, err := auth.Load(func(lower, upper []byte, visit func(key, value []byte) error) error {
		for _, r := range records {
			if string(r.Key) >= string(lower) && string(r.Key) < string(upper) {
				if err := visit(r.Key, r.Value); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if role, _ := loaded.Role("ab"); err != nil || !loaded.Enabled() ||
		loaded.Revision() != s.Revision()+1 || len(role.GetKeyPermission()) != 0 {
		t.Errorf("enabled %v, revision %d, role %v: %v", loaded.Enabled(), loaded.Revision(), role, err)
	}
}
