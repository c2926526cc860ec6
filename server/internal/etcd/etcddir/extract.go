package etcddir

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/statemachine"
)

// request is the content of a log entry. etcd logs a request before it checks the caller's
// permissions, so the log also has requests that were refused.
type request struct {
	index uint64
	*pb.InternalRaftRequest
}

func (r request) caller() kv.Caller {
	return kv.Caller{Name: r.GetHeader().GetUsername(), Revision: r.GetHeader().GetAuthRevision()}
}

// Extract converts etcd's data to a store snapshot in dir, which must be empty. The snapshot holds the state that etcd
// 3.7 would serve after a restart. It includes entries not yet marked as committed, because etcd records commits late,
// and a sole member commits its whole log at startup.
//
// The errors are [ErrAmbiguous] and those of [kv.Import]. It calls progress as [kv.Import] does.
func (d *Dir) Extract(ctx context.Context, dir string, progress func(percent int)) error {
	if err := kv.Import(ctx, Database(d.path), dir, false, progress); err != nil {
		return err
	}
	return kv.EditSnapshot(vfs.Default, dir, func(s *kv.Store, applied uint64) error {
		for _, r := range d.pending {
			applied++
			if err := errors.Join(d.apply(s, applied, r), ctx.Err()); err != nil {
				return fmt.Errorf("entry %d of etcd's log: %w", r.index, err)
			}
		}
		return nil
	})
}

// apply applies r to s at the given index. If etcd 3.7 would refuse the request, so does the store.
func (d *Dir) apply(s *kv.Store, index uint64, r request) error {
	command, err := r.encode()
	if command == nil || err != nil {
		return err
	}
	if grant := r.AuthRoleGrantPermission; grant != nil && mayAddDuplicate(s.Auth(), grant) {
		return ErrAmbiguous
	}
	results, err := s.Apply(index, []statemachine.Entry{{Index: index, Command: kv.EncodeAs(r.caller(), command), Wanted: true}})
	if err != nil {
		return err
	}
	if refusal := results[0].(kv.Reply).Err; refusal != nil && d.mayHaveExecuted(s, r, refusal) {
		return ErrAmbiguous
	}
	return nil
}

// mayHaveExecuted reports whether an earlier release of etcd may have executed a logged request that muster's store
// has refused. That is possible because etcd added some of its checks only in patch releases.
func (d *Dir) mayHaveExecuted(s *kv.Store, r request, refusal error) bool {
	denied := errors.Is(refusal, kv.ErrPermissionDenied)
	switch {
	case d.before(6) && len(s.Alarms()) > 0: // an alarm turned off the checks of permissions
		return denied || errors.Is(refusal, kv.ErrUserEmpty) || errors.Is(refusal, kv.ErrAuthOldRevision)
	case d.before(6) && r.AuthRoleGrantPermission != nil: // invalid ranges were stored
		return errors.Is(refusal, kv.ErrInvalidAuthMgmt)
	case d.before(7) && r.Txn != nil && denied: // nested transactions, and the options of a put, were not checked
		mayNotRead := func(c *pb.Compare) bool { return s.Auth().MayRead(r.caller(), c.Key, c.RangeEnd) != nil }
		return !slices.ContainsFunc(r.Txn.Compare, mayNotRead) &&
			!slices.ContainsFunc(slices.Concat(r.Txn.Success, r.Txn.Failure), func(op *pb.RequestOp) bool {
				return checkKeys(s.Auth(), r.caller(), op) != nil
			})
	}
	return false
}

// checkKeys checks the caller's permissions for one operation of a transaction. It makes only the checks
// that every release of etcd makes.
func checkKeys(auth *kv.Auth, c kv.Caller, op *pb.RequestOp) error {
	switch op := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return auth.MayRead(c, op.RequestRange.GetKey(), op.RequestRange.GetRangeEnd())
	case *pb.RequestOp_RequestPut:
		return auth.MayWrite(c, op.RequestPut.GetKey(), nil)
	case *pb.RequestOp_RequestDeleteRange:
		return auth.MayWrite(c, op.RequestDeleteRange.GetKey(), op.RequestDeleteRange.GetRangeEnd())
	}
	return nil
}

// mayAddDuplicate reports whether etcd may have created a duplicate permission when it applied r. etcd normally updates
// the key range's existing permission, but can overlook it if another permission starts at the same key.
func mayAddDuplicate(auth *kv.Auth, r *pb.AuthRoleGrantPermissionRequest) bool {
	role, _ := auth.Role(r.GetName())
	perms, granted := role.GetKeyPermission(), r.GetPerm()
	first := slices.IndexFunc(perms, func(p *authpb.Permission) bool { return bytes.Equal(p.Key, granted.GetKey()) })
	return first >= 0 && granted.GetPermType() != authpb.Permission_READWRITE &&
		slices.ContainsFunc(perms[first+1:], func(p *authpb.Permission) bool {
			return bytes.Equal(p.Key, granted.GetKey()) && bytes.Equal(p.RangeEnd, granted.GetRangeEnd()) && p.PermType != granted.GetPermType()
		})
}

// minLeaseTTL is etcd's minimum lease TTL, in seconds, with the default election timeout.
const minLeaseTTL = 2

// encode returns the command for r, or nil if r doesn't change the store.
func (r request) encode() (command []byte, err error) {
	switch {
	case r.LeaseGrant != nil:
		return kv.Encode(&pb.LeaseGrantRequest{ID: r.LeaseGrant.ID, TTL: max(r.LeaseGrant.TTL, minLeaseTTL)})
	case r.LeaseCheckpoint != nil:
		return kv.EncodeLeaseCheckpoint(1, r.index, r.LeaseCheckpoint)
	case r.AuthUserAdd != nil && r.AuthUserAdd.HashedPassword == "" && !r.AuthUserAdd.GetOptions().GetNoPassword():
		r.AuthUserAdd.HashedPassword, err = hashPassword(r.AuthUserAdd.Password)
	case r.AuthUserChangePassword != nil && r.AuthUserChangePassword.HashedPassword == "":
		if password := r.AuthUserChangePassword.Password; password != "" {
			r.AuthUserChangePassword.HashedPassword, err = hashPassword(password)
		}
	}
	if err != nil {
		return nil, err
	}
	for _, m := range []proto.Message{
		r.Put, r.DeleteRange, r.Txn, r.Compaction, r.Alarm,
		r.LeaseRevoke, // etcd revokes an expired lease as root
		r.AuthEnable, r.AuthDisable,
		r.AuthUserAdd, r.AuthUserDelete, r.AuthUserChangePassword, r.AuthUserGrantRole, r.AuthUserRevokeRole,
		r.AuthRoleAdd, r.AuthRoleDelete, r.AuthRoleGrantPermission, r.AuthRoleRevokePermission,
	} {
		if m.ProtoReflect().IsValid() {
			return kv.Encode(m)
		}
	}
	if len(r.ProtoReflect().GetUnknown()) > 0 {
		return nil, errors.New("the request is unknown; this release of muster reads logs up to etcd 3.7")
	}
	return nil, nil
}

// hashPassword hashes a clear-text password found in an etcd 3.4 log. Like that release, it uses only the first 72
// bytes.
func hashPassword(password string) (string, error) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password[:min(len(password), 72)]), bcrypt.DefaultCost)
	return base64.StdEncoding.EncodeToString(hash), err
}
