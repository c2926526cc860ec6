package etcdapi

import (
	"context"
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// Leases must be renewable while the state machine is busy with a long command, or replays the log after a restart. So
// renewals, and the logins that they need, are not checked against the applied auth state. They are checked against the
// auth state at a later, committed index, which the store predicts from the log.

// wholeLog is an index after the end of the log.
const wholeLog = math.MaxUint64

// usersAhead predicts the users and roles as they will be once all commands known to be committed are applied.
func (s *Server) usersAhead() kv.AuthOutlook {
	return s.cfg.Store.AuthOutlook(s.cfg.Node.Glance().Previewed)
}

// usersProgress changes when the store applies a command, and when it becomes able to predict the users.
type usersProgress struct {
	applied uint64
	partial bool
}

func (s *Server) usersProgress() usersProgress {
	o := s.cfg.Store.AuthOutlook(wholeLog)
	return usersProgress{o.Applied, o.Partial}
}

// awaitUsers waits until a condition on the store's users holds, for at most the request timeout.
func (s *Server) awaitUsers(ctx context.Context, done func() bool) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	return s.users.Await(ctx, func(usersProgress) bool { return done() })
}

// awaitChangesOf waits until this member has applied the committed commands that affect a user. Without the wait,
// this member could accept a password or a permission after another member has told a client that it was removed. The
// wait needs no quorum.
func (s *Server) awaitChangesOf(ctx context.Context, user string) error {
	return s.awaitUsers(ctx, func() bool { return !s.usersAhead().Affects(user) })
}

// usersInLog predicts the users and roles after all commands in this member's log. The last commands may be committed
// without the member's knowledge: it may have lost its commit index in a crash, or its leader may have failed before
// sending that index. So requests served from local state are checked against [kv.AuthOutlook.Common], which permits
// only what is permitted whether or not those commands are committed.
//
// While the store can't predict the users, usersInLog waits, unless the leader confirms that it has the same users.
// Errors are not converted to gRPC errors.
func (s *Server) usersInLog(ctx context.Context) (kv.AuthOutlook, error) {
	o := s.cfg.Store.AuthOutlook(wholeLog)
	if !o.Partial {
		return o, nil
	}
	if s.hasRootCertificate(ctx) || s.cfg.Member.LeaderAgrees(ctx) {
		return s.cfg.Store.AuthOutlook(0), nil // the applied users
	}
	err := s.awaitUsers(ctx, func() bool {
		o = s.cfg.Store.AuthOutlook(wholeLog)
		return !o.Partial
	})
	return o, err
}

// access returns the auth state and the caller's identity. They are used to authorize requests that bypass the Raft
// log; see usersInLog. Any error is one of etcd's gRPC errors.
func (s *Server) access(ctx context.Context) (*kv.Auth, kv.Caller, error) {
	c, err := s.caller(ctx)
	if err != nil {
		return nil, c, s.toGRPC(err)
	}
	o, err := s.usersInLog(ctx)
	// Identify the caller again if users or roles are about to change, or have changed since the call of s.caller.
	// Otherwise c would have an old auth revision or no name, and a permitted request would be refused.
	if err == nil && (o.Changes || o.Common.Enabled() && c.Revision != o.Common.Revision()) {
		c, err = s.commonCaller(ctx, o)
	}
	return o.Common, c, s.toGRPC(err)
}

// commonCaller is like callerIn, but looks the caller up in o.Common. It also rejects a login token that will be
// revoked by an unapplied log entry.
func (s *Server) commonCaller(ctx context.Context, o kv.AuthOutlook) (kv.Caller, error) {
	revision := o.Auth.Revision()
	o.Auth = o.Common
	c, err := s.callerIn(ctx, o)
	if s.cfg.Auth.JWT != nil && c.Name != "" && hasToken(ctx) && o.LogsOut(c.Name) && (c.Revision < revision || !o.Certain) {
		return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	return c, err
}

// readUsers returns the users and roles after all changes that were committed before the call. Errors are not converted
// to gRPC errors.
func (s *Server) readUsers(ctx context.Context) (kv.AuthOutlook, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	index, err := s.cfg.Node.ReadAhead(ctx)
	if err != nil {
		return kv.AuthOutlook{}, err
	}
	return s.usersAt(ctx, index)
}

// usersAt returns the users and roles as of the given commit index or later. The index must have been committed since
// this member started. The store can usually predict the result from unapplied commands, so usersAt waits for them only
// if prediction fails: during a migration, with too many commands pending, or before a snapshot is installed.
func (s *Server) usersAt(ctx context.Context, committed uint64) (kv.AuthOutlook, error) {
	o := s.cfg.Store.AuthOutlook(committed)
	if !o.Certain {
		if err := s.readIndex(ctx); err != nil {
			return kv.AuthOutlook{}, err
		}
		o = s.cfg.Store.AuthOutlook(0) // the applied users
	}
	s.hasLog.Store(true)
	return o, nil
}

// knownUsers predicts the users and roles as of this member's commit index. The ok result reports whether the
// prediction is enough to authorize the request without asking the leader. It is false if later log entries may change
// the users, because the leader may already have committed them.
func (s *Server) knownUsers(ctx context.Context) (_ kv.AuthOutlook, ok bool) {
	through := s.cfg.Node.Glance().Previewed
	o, later := s.cfg.Store.AuthOutlook(through), s.cfg.Store.AuthOutlook(wholeLog)
	same := later.Auth.Revision() == o.Auth.Revision() && later.Auth.Enabled() == o.Auth.Enabled()
	return o, o.Certain && later.Certain && same && tokenIndex(ctx) <= max(through, o.Applied)
}

// tokenIndex returns the log index at which the request's simple login token was issued, or 0 if it has none.
func tokenIndex(ctx context.Context) uint64 {
	if md, _ := metadata.FromIncomingContext(ctx); len(tokenOf(md)) > 0 {
		if index, simple := indexOf(tokenOf(md)[0]); simple {
			return index
		}
	}
	return 0
}

// usersFor returns the users and roles against which a lease renewal is checked. It asks the leader only if this
// member's own log doesn't determine them.
func (s *Server) usersFor(ctx context.Context) (kv.AuthOutlook, error) {
	if o, ok := s.knownUsers(ctx); ok && !s.jwtIsAhead(ctx, o.Auth) {
		return o, nil
	}
	ctx, cancel := s.withRenewalDelay(ctx)
	defer cancel()
	if !s.cfg.Store.AuthOutlook(wholeLog).Certain { // readUsers would wait for the applier
		if o := s.cfg.Store.AuthOutlook(0); tokenIndex(ctx) <= o.Applied && s.cfg.Member.LeaderAgrees(ctx) {
			return s.cfg.Store.AuthOutlook(0), nil // the applied users, read after the comparison
		}
	}
	return s.readUsers(ctx)
}

// callerIn is like [Server.caller], but looks the user up in the predicted auth state o. It doesn't wait.
func (s *Server) callerIn(ctx context.Context, o kv.AuthOutlook) (kv.Caller, error) {
	return s.identify(ctx, o.Auth, func(token string) (kv.Caller, error) {
		user, ok := s.simpleUserIn(o, token)
		if !ok {
			return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
		}
		return kv.Caller{Name: user, Revision: o.Auth.Revision()}, nil
	})
}

// maxRenewalDelay is how long a lease renewal waits for a member that is catching up, while another member leads.
const maxRenewalDelay = time.Second

// withRenewalDelay returns a context for a lease renewal that must wait for this member to catch up. The context is
// canceled when another member has led for maxRenewalDelay. That leader keeps counting down the lease's TTL, so the
// renewal must fail early enough for the client to try another member.
func (s *Server) withRenewalDelay(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		follows := func(m memberState) bool { return m.follows }
		for s.state.Await(ctx, follows) == nil && wait.Sleep(ctx, maxRenewalDelay) == nil {
			if s.memberState(false).follows {
				return
			}
		}
	}()
	return ctx, cancel
}

// catchUpAhead waits until this member is in the required state, or has the committed entries in its log.
func (s *Server) catchUpAhead(ctx context.Context, required route.State) error {
	if s.caughtUp.Load() || s.hasLog.Load() {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		if _, err := s.readUsers(ctx); err == nil {
			cancel()
		}
	}()
	if err := s.awaitState(ctx, userLookup, route.Rule{State: required}); !s.hasLog.Load() {
		return err
	}
	return nil
}

// UsersAhead answers the same queries about users as a [Server], but includes changes that are committed and not yet
// applied. Its methods don't wait for those changes to be applied.
type UsersAhead struct{ Server *Server }

// KnowsUsers is like [Server.KnowsUsers], but is also true if this member's log has caught up with a leader, and the
// store can predict the users from it.
func (u UsersAhead) KnowsUsers() bool {
	s := u.Server
	return (s.hasLocalState() || s.hasLog.Load() && s.usersAhead().Certain) && !s.authPendingAhead()
}

// AuthEnabled reports whether authentication will be enabled once the committed commands are applied.
func (u UsersAhead) AuthEnabled() bool { return u.Server.usersAhead().Auth.Enabled() }

// HasUser reports whether a user will exist once the committed commands are applied.
func (u UsersAhead) HasUser(name string) bool {
	_, exists := u.Server.usersAhead().Auth.User(name)
	return exists
}

// AwaitUsers waits until [UsersAhead.KnowsUsers] is true. It is otherwise like [Server.AwaitUsers].
func (u UsersAhead) AwaitUsers(ctx context.Context) error {
	s := u.Server
	if !s.isMember() {
		return nil
	}
	if err := s.awaitState(ctx, userLookup, route.Rule{Permission: route.Login, State: route.Predicted}); err != nil {
		return err
	}
	err := s.catchUpAhead(ctx, route.Local)
	if err == nil && !u.AuthEnabled() {
		_, err = s.usersFor(ctx) // the log may enable authentication
	}
	return s.toGRPC(err)
}

// SyncUsers waits until u reflects all changes of users that were committed before the call.
func (u UsersAhead) SyncUsers(ctx context.Context) error {
	_, err := u.Server.readUsers(ctx)
	return u.Server.toGRPC(err)
}

// LoggedIn is like [Server.LoggedIn], but also takes committed commands into account that are not applied yet.
func (u UsersAhead) LoggedIn(ctx context.Context) (bool, error) {
	s := u.Server
	if !hasToken(ctx) {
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
	_, exists := o.Auth.User(c.Name) // the signed token of another program outlives its user
	return err == nil && exists, s.toGRPC(err)
}
