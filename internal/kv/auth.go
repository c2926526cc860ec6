package kv

import (
	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/engine"
)

// Auth holds all users, roles and permissions at one point of the log; see [Store.Auth].
type Auth = auth.State

// Caller identifies the user who sent a request. The zero Caller is anonymous.
type Caller = auth.Caller

// Tokens stores the login tokens that identify users. Its methods are called in the order of the log, by the goroutine
// that calls Apply. Tokens are not part of the replicated state: a member does not know the tokens that were issued
// before it started or restored a snapshot. The implementation decides when a token expires.
type Tokens interface {
	// Grant records that the login token identifies user.
	Grant(token, user string)
	// Forget invalidates the tokens of a user, who was deleted or has a new
	// password.
	Forget(user string)
	// ForgetAll invalidates all tokens.
	ForgetAll()
}

type noTokens struct{}

func (noTokens) Grant(string, string) {}
func (noTokens) Forget(string)        {}
func (noTokens) ForgetAll()           {}

// Auth returns the current users, roles and permissions. It never returns nil.
//
// Auth changes and key changes become visible in log order. So if the auth revision is the same before and after a
// read, these permissions were in force for that read.
func (s *Store) Auth() *Auth { return engineOf(s).State().Auth }

func readAuth(r pebble.Reader) (*Auth, error) {
	return auth.Load(func(lower, upper []byte, visit func(key, value []byte) error) error {
		return engine.Scan(r, lower, upper, visit)
	})
}

// loadAuth reads the users and roles of a database that is being opened.
func (a *applier) loadAuth(d *engine.Database) error {
	loaded, err := readAuth(d.DB)
	if err != nil {
		return err
	}
	a.auth = loaded
	a.store.opt.Tokens.ForgetAll() // this member may have missed changes of users
	return nil
}

// checkPermission returns an error if the caller may not execute the command. It skips compactions, alarms and lease
// grants, which the proposing member has already authorized.
func (a *applier) checkPermission(c *command) error {
	users := a.auth
	if !users.Enabled() {
		return nil
	}
	check := users.Check(c.caller, a.attached)
	switch r := c.request.(type) {
	case *pb.PutRequest:
		return check.Put(r.GetKey(), r.GetLease(), r.GetPrevKv())
	case *pb.DeleteRangeRequest:
		return check.DeleteRange(r)
	case *pb.TxnRequest:
		return check.Txn(r)
	case *pb.LeaseRevokeRequest:
		if c.term == 0 { // not an expiry by the leader
			return check.Revoke(r.GetID())
		}
	case *pb.CompactionRequest, *pb.AlarmRequest, *pb.LeaseGrantRequest, *pb.LeaseCheckpointRequest:
	default:
		return mayRunAuth(users, c)
	}
	return nil
}

// mayRunAuth returns an error if the caller may not run c, a login or a change of users or roles.
func mayRunAuth(users *Auth, c *command) error {
	if _, login := c.request.(*pb.InternalAuthenticateRequest); !login {
		return users.MayAdminister(c.caller)
	}
	if users.Enabled() && c.caller.Revision < users.Revision() { // the password may have changed since it was checked
		return ErrAuthOldRevision
	}
	return nil
}

// runAuth executes a login, or a request that changes users or roles.
func (a *applier) runAuth(req proto.Message, index uint64) (proto.Message, error) {
	next, changed, resp, err := a.auth.Apply(req, index, a.header())
	if err != nil {
		return nil, err
	}
	a.setAuth(next, changed)
	a.journalAuth(next, changed)
	switch r := req.(type) {
	case *pb.AuthDisableRequest:
		a.store.opt.Tokens.ForgetAll()
	case *pb.InternalAuthenticateRequest:
		a.store.opt.Tokens.Grant(resp.(*pb.AuthenticateResponse).GetToken(), r.GetName())
	}
	if user, ok := loggedOutBy(req); ok {
		a.store.opt.Tokens.Forget(user)
	}
	return resp, nil
}

// loggedOutBy returns the user whose login tokens a request invalidates, if there is one.
func loggedOutBy(req proto.Message) (user string, ok bool) {
	switch r := req.(type) {
	case *pb.AuthUserDeleteRequest:
		return r.GetName(), true
	case *pb.AuthUserChangePasswordRequest:
		return r.GetName(), true
	}
	return "", false
}

// setAuth replaces the users and roles with next, and writes the changed ones to the database.
func (a *applier) setAuth(next *Auth, changed []auth.Write) {
	for _, r := range changed {
		a.unversioned.set(string(r.Key), r.Value)
	}
	old := a.auth
	a.unversioned.onRollback(func() { a.auth = old })
	a.auth = next
}
