package etcdapi

import (
	"context"
	"math"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/route"
)

// A lease must be renewed while the applier is busy with a long command, or applies the log again after a restart.
// So renewals, and the logins that they need, are not checked against the applied users. They are checked against
// the users at a later, committed index, which the store predicts from the log.

// wholeLog is an index after the end of the log.
const wholeLog = math.MaxUint64

// UsesUsersAhead reports whether calls of a gRPC method are checked against [UsersAhead].
func UsesUsersAhead(method string) bool {
	return method == pb.Lease_LeaseKeepAlive_FullMethodName || method == pb.Auth_Authenticate_FullMethodName
}

// usersAhead predicts the users at the index s.readThrough, which is known to be committed. If the store has applied
// that index, usersAhead returns the applied users.
func (s *Server) usersAhead() kv.AuthOutlook { return s.cfg.Store.AuthOutlook(s.readThrough.Load()) }

// readUsers returns the users after all changes that were committed before the call. It returns the node's errors.
func (s *Server) readUsers(ctx context.Context) (kv.AuthOutlook, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	index, err := s.cfg.Node.ReadAhead(ctx)
	if err != nil {
		return kv.AuthOutlook{}, err
	}
	return s.usersAt(ctx, index)
}

// usersAt returns the users at or after an index that was committed since this member was started. It waits for the
// applier only if the store can't predict them: during a migration, or if too many commands are waiting.
func (s *Server) usersAt(ctx context.Context, committed uint64) (kv.AuthOutlook, error) {
	if !s.cfg.Store.AuthOutlook(committed).Certain {
		if err := s.readIndex(ctx); err != nil {
			return kv.AuthOutlook{}, err
		}
	}
	for old := s.readThrough.Load(); old < committed && !s.readThrough.CompareAndSwap(old, committed); {
		old = s.readThrough.Load()
	}
	return s.usersAhead(), nil
}

// usersFor is like usersAhead, but calls readUsers if the log has later changes, or if the request of ctx has a
// token from a later index.
func (s *Server) usersFor(ctx context.Context) (kv.AuthOutlook, error) {
	through := s.readThrough.Load()
	o, later := s.cfg.Store.AuthOutlook(through), s.cfg.Store.AuthOutlook(wholeLog)
	outdated := !later.Certain || later.Auth.Revision() != o.Auth.Revision() || later.Auth.Enabled() != o.Auth.Enabled()
	if md, _ := metadata.FromIncomingContext(ctx); len(tokenOf(md)) > 0 {
		index, simple := indexOf(strings.TrimPrefix(tokenOf(md)[0], "Bearer "))
		outdated = outdated || simple && index > max(through, o.Applied)
	}
	if outdated {
		return s.readUsers(ctx)
	}
	return o, nil
}

// callerIn is like caller for the users that o predicts. It doesn't wait.
func (s *Server) callerIn(ctx context.Context, o kv.AuthOutlook) (kv.Caller, error) {
	return s.identify(ctx, o.Auth, func(token string) (kv.Caller, error) {
		user, ok := s.simpleUserIn(o, token)
		if !ok {
			return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
		}
		return kv.Caller{Name: user, Revision: o.Auth.Revision()}, nil
	})
}

// admitAhead replaces admit for renewals and logins. It doesn't check the caller, because their handlers do.
func (s *Server) admitAhead(ctx context.Context, method string) error {
	if err := s.awaitAuthAhead(ctx); err != nil || method == pb.Auth_Authenticate_FullMethodName {
		return err
	}
	if err := s.awaitRenewals(ctx); err != nil {
		return s.toGRPC(err)
	}
	if s.cfg.Store.Migration().Incomplete() {
		return kv.ErrMigrationIncomplete
	}
	return nil
}

// awaitAuthAhead is like awaitAuth, but returns as soon as the command that enables authentication is committed.
func (s *Server) awaitAuthAhead(ctx context.Context) error {
	if !s.awaitsAuthAhead() {
		return nil
	}
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	if o, err := s.readUsers(ctx); err == nil && o.Auth.Enabled() {
		return nil
	}
	return s.awaitAuth(ctx)
}

func (s *Server) awaitsAuthAhead() bool {
	return s.cfg.Auth.RootPassword != "" && !s.hasEnabledAuth() && !s.usersAhead().Auth.Enabled()
}

// maxRenewalDelay is how long a keep-alive stream waits for a member that is catching up, while another member leads.
const maxRenewalDelay = time.Second

// awaitRenewals waits until a member that was just started can serve a keep-alive stream. If another member leads,
// the leases keep running out meanwhile. The wait then ends with an error after maxRenewalDelay, so that the client
// tries another member.
func (s *Server) awaitRenewals(ctx context.Context) error {
	if s.caughtUp.Load() {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for led := time.Duration(0); led < maxRenewalDelay && wait.Sleep(ctx, replayPoll) == nil; {
			if g := s.cfg.Node.Glance(); g.Leader != 0 && g.Leader != g.Self {
				led += replayPoll
			}
		}
	}()
	return s.catchUpAhead(ctx, route.SinceJoin)
}

// catchUpAhead is like catchUp, but also succeeds once this member has the committed log, before it has applied it.
func (s *Server) catchUpAhead(ctx context.Context, required route.State) error {
	if s.caughtUp.Load() || s.readThrough.Load() > 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		if _, err := s.readUsers(ctx); err == nil {
			cancel()
		}
	}()
	if err := s.catchUp(ctx, required); s.readThrough.Load() == 0 {
		return err
	}
	return nil
}

// UsersAhead describes the users as a [Server] does, but includes changes that are committed and not yet applied. Its
// methods don't wait for the applier.
type UsersAhead struct{ Server *Server }

// KnowsUsers is like [Server.KnowsUsers], but is also true once this member's log has caught up with a leader.
func (u UsersAhead) KnowsUsers() bool {
	return (u.Server.readThrough.Load() > 0 || u.Server.hasLocalState()) && !u.Server.awaitsAuthAhead()
}

// AuthEnabled reports whether authentication is enabled in the predicted state.
func (u UsersAhead) AuthEnabled() bool { return u.Server.usersAhead().Auth.Enabled() }

// HasUser reports whether a user exists in the predicted state.
func (u UsersAhead) HasUser(name string) bool {
	_, exists := u.Server.usersAhead().Auth.User(name)
	return exists
}

// AwaitUsers is like [Server.AwaitUsers], but waits for [UsersAhead.KnowsUsers].
func (u UsersAhead) AwaitUsers(ctx context.Context) error {
	s := u.Server
	if !s.isMember() {
		return nil
	}
	if err := s.awaitAuthAhead(ctx); err != nil {
		return err
	}
	err := s.catchUpAhead(ctx, route.Local)
	if err == nil && !u.AuthEnabled() {
		_, err = s.usersFor(ctx) // the log may enable authentication
	}
	return s.toGRPC(err)
}

// SyncUsers waits until the predicted state includes all changes of users that were committed before the call.
func (u UsersAhead) SyncUsers(ctx context.Context) error {
	_, err := u.Server.readUsers(ctx)
	return u.Server.toGRPC(err)
}

// LoggedIn is like [Server.LoggedIn], but checks the token against the predicted state.
func (u UsersAhead) LoggedIn(ctx context.Context) (bool, error) {
	s := u.Server
	if md, _ := metadata.FromIncomingContext(ctx); len(tokenOf(md)) == 0 {
		return false, nil
	}
	if err := u.AwaitUsers(ctx); err != nil {
		return false, err
	}
	o, err := s.usersFor(ctx)
	if err != nil {
		return false, s.toGRPC(err)
	}
	c, err := s.callerIn(ctx, o)
	_, exists := o.Auth.User(c.Name) // a signed token outlives its user
	return err == nil && exists, s.toGRPC(err)
}
