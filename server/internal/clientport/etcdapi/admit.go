package etcdapi

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// This file says why this member refuses a call or makes it wait: [Server.admit] runs before the handler, and
// [Server.review] after it. A request in JSON becomes a gRPC call, and so passes both. refusal.go words the result for
// each kind of client. Only an overload (receive.go) and a lack of descriptors (package listener) refuse a call earlier.
//
// The gate is [access.Gate]. It checks certificates and passwords on an address whose certificate comes from the cluster.

// admit returns nil if the handler of a gRPC call may run. The caller must call [admission.end] in any case.
func (s *Server) admit(a *admission) (err error) {
	// 1. A request that was refused while it was received may be unread, so no later step may look at it.
	if refusal, ok := a.ctx.Value(refusalKey{}).(error); ok {
		return refusal
	}

	// 2. The number of streams is limited. A call that waits for a lock or an election counts as one.
	if a.releaseStream, err = s.limitStreams(a); err != nil {
		return err
	}

	// 3. A node in no cluster has no users, so it checks passwords only after it has joined. It checks certificates now,
	// so that a stranger doesn't wait, and doesn't learn what the node waits for.
	if !s.isMember() && !s.cfg.Witness && !a.needsNoCluster() {
		err := s.Gate.AdmitCall(a.ctx, a.method)
		hasPassword := a.method == pb.Auth_Authenticate_FullMethodName || hasToken(a.ctx)
		if a.unknownCaller = err != nil; a.unknownCaller && !hasPassword && !errors.Is(err, muster.ErrNotMember) {
			return err
		}
	}

	// 4. The call waits until this member can serve it.
	if err := s.await(a); err != nil {
		return err
	}

	// 5. The caller needs the method's permission.
	if err := s.authorize(a); err != nil {
		return err
	}

	// 6. A write needs room in the store's quota. The node checks the disks later, when the write is proposed.
	if !a.exempt {
		err = s.admitGrowth(a.ctx, a.req)
	}
	return err
}

// decision is what happens to a request next. The zero value serves it.
type decision struct {
	wait time.Duration // if positive, the request waits until the member's state changes, at most this long
	err  error         // otherwise, if not nil, the request is refused; a [redirectError] sends it to another member

	checkCaller bool // the gate checks the caller's certificate or password
	catchUp     bool // the member asks the leader whether its state is current; see [Server.catchUp]
}

// decide returns what happens to the request a while this member is in the state m. It doesn't block. [Server.await]
// carries the decision out, and calls decide again until the request is served or refused.
//
// All limits count from the same moment, a.since, so the waits don't add up. decide has two side effects: step 6 may
// ask the server to check the other members, and step 7 starts the time in which a first leader is awaited.
func (s *Server) decide(m *memberState, a *admission) decision {
	waited, state := time.Since(a.since), a.rule.State
	timeLeft := s.cfg.RequestTimeout - waited

	switch {
	// 1. A witness has no store, and so no users against which it could check an HTTP request.
	case s.cfg.Witness && (a.isRPC() || m.inCluster):
		if !a.needsNoCluster() && a.method != pb.Maintenance_Status_FullMethodName {
			return decision{err: redirectError{muster.ErrWitness}}
		}

	// 2. A node in no cluster serves only requests about itself. An empty store never means that there are no users.
	case !m.inCluster && !a.isRPC():
		if state != route.LocalOrNoCluster {
			return decision{err: s.NotMember()}
		}
		return decision{}
	case !m.inCluster && !a.needsNoCluster():
		left, retry := s.clusterWait(m, a)
		if left = min(left, s.timeToRefuse(a)); left > 0 && m.Redirect == nil && !m.stopping {
			return decision{wait: left}
		}
		if a.method != pb.Maintenance_Status_FullMethodName { // its response says what the node waits for
			return decision{err: s.noCluster(a, retry)}
		}

	// 3. If the node has joined while the call waited, the call also waits for the first leader.
	case a.joined && m.Starting && !m.stopping:
		if left := min(2*s.cfg.ElectionTimeout-waited, s.timeToRefuse(a)); left > 0 {
			return decision{wait: left}
		}
	}

	// 4. The gate comes next, because the errors below tell the caller about this member.
	if a.isRPC() && !a.callerChecked {
		return decision{checkCaller: true}
	}
	if a.exempt || s.cfg.Witness {
		return decision{}
	}

	// 5. Wrong data is never served, even if no other member can serve.
	if cause := s.WrongData(a.method, a.rule.Redirect); cause != nil {
		return decision{err: redirectError{cause}}
	}

	// 6. While this member can't serve and another one can, the server sends its clients away. A write can't be sent
	// away once it is proposed. So if the member is still catching up after its start, or its disk is about to fill, a
	// unary call first gives the server time to decide that.
	//
	// Steps 6 and 7 don't apply again after the member has caught up for the call; see [Server.armCancel].
	switch maxLag := s.MaxLag(); {
	case a.cancelArmed, m.servesWhileRedirecting(a.rule.Redirect):
	case m.Redirect != nil:
		return decision{err: redirectError{m.Redirect}}
	case a.kind == streamCall:
		if a.rule.Redirect == route.KeepWithData && m.joining { // the lease could expire before the server decides
			return decision{err: redirectError{errJoining}}
		}
	case m.Starting && !m.stopping && (m.hasLeader || m.joining) && waited < a.capWait(2*maxLag):
		return decision{wait: a.capWait(2*maxLag) - waited}
	case m.Filling && waited < maxLag/4 && s.cfg.Member.Reconsider():
		return decision{wait: maxLag/4 - waited}
	}

	// 7. A client may require a leader.
	switch election := s.cfg.ElectionTimeout; {
	case a.cancelArmed, !a.needsLeader:
	case m.disconnected && waited < 3*election:
		// The member has not given up on its leader yet. A write that is forwarded now would have an unknown outcome.
		// After the wait it fails with "no leader", which the client can safely retry on another member.
		return decision{wait: 3*election - waited}
	case !m.hasLeader && !(a.isRenewal() && m.knowsLeader):
		// When a leader crashes, its clients reconnect while the election is in progress. "No leader" would end their
		// watches for good, and make Kubernetes list all objects again. All calls share the end of this wait, so later
		// ones fail at once if the cluster has no quorum.
		left := min(timeLeft, s.timeToRefuse(a))
		var firstLeader time.Duration // a member that has just started may need longer than an election takes
		if m.inCluster && !m.caughtUp {
			firstLeader = time.Until(s.firstLeaderDue())
		}
		if !m.electing {
			left = min(left, firstLeader)
		}
		return decision{wait: left, err: rpctypes.ErrGRPCNoLeader}
	case a.kind == streamCall && !a.isRenewal() && m.Starting: // renewals don't wait for the applier
		if m.stopping {
			return decision{err: rpctypes.ErrGRPCStopped}
		}
		return decision{wait: timeLeft, err: rpctypes.ErrGRPCTimeout}
	}

	// 8. With a configured root password, authentication must be enabled first. Otherwise a client could use a new
	// cluster without a password.
	if state == route.Predicted && m.authPendingAhead || state != route.Predicted && m.authPending {
		if m.stopping {
			return decision{err: errAuthPending}
		}
		return decision{wait: timeLeft, err: errAuthPending}
	}

	// As in etcd, an invalid address is refused whoever the caller is, and without a quorum.
	if add, ok := a.req.(*pb.MemberAddRequest); ok {
		if _, err := parsePeerURLs(add.GetPeerURLs()); err != nil {
			return decision{err: err}
		}
	}

	// 9. The member must have caught up as far as the rule requires. Otherwise it may not know that authentication is
	// enabled, or that a user has lost a permission.
	switch {
	case a.askedLeader, state == route.AnyState, !m.inCluster:
	case state == route.Latest, state == route.LatestOrRefusing:
		return decision{catchUp: true}
	case m.caughtUp:
	case state == route.Predicted:
		if a.rule.Permission != route.Login && !s.hasLog.Load() { // a login reads the users itself
			return decision{catchUp: true}
		}
	case state == route.Local, state == route.LocalOrNoCluster:
		if !m.hasLocalState {
			return decision{wait: timeLeft, err: rpctypes.ErrGRPCTimeout}
		}
	case state == route.SinceStart, s.start.empty:
		return decision{catchUp: true}
	// The remaining cases concern SinceJoin on a restarted member. It serves from its own state only if the leader has
	// confirmed its users, or if it finds no leader to ask.
	case s.confirmed.Load():
	case !m.hasLocalState, !m.hasLeader && m.justStarted:
		return decision{wait: timeLeft, err: rpctypes.ErrGRPCTimeout}
	case m.hasLeader:
		return decision{catchUp: true}
	}

	// 10. A restored cluster first makes its revision jump ahead, so that no client sees a revision twice. The jump is a
	// write, so the requests with which an operator lets the cluster write again don't depend on it.
	switch {
	case !m.jumpDue, a.kind == userLookup, state == route.AnyState, state == route.SinceJoinOrCertificate:
	case state == route.Local, state == route.LocalOrNoCluster:
		// An operator needs the status to learn why the jump is delayed. Until then, its header has no revision.
		if m.hasLeader && waited < leaderWait {
			return decision{wait: leaderWait - waited}
		}
	case m.refusesWrites && (state == route.Latest || state == route.LatestOrRefusing):
	default:
		return decision{wait: timeLeft, err: kv.ErrJumpDue}
	}

	// 11. A migration must have copied all data of etcd.
	if m.migrating && a.isRPC() && (state <= route.SinceJoin || a.isRenewal()) {
		return decision{err: kv.ErrMigrationIncomplete}
	}
	return decision{}
}

// authorize returns an error unless the caller has the method's permission, and a certificate that is still valid. The
// member may have learned of a revocation while the call waited. The handlers check the permissions for keys.
func (s *Server) authorize(a *admission) error {
	if !a.exempt {
		if err := s.checkPermission(a.ctx, a.rule.Permission); err != nil {
			return err
		}
	}
	if r, ok := a.req.(*pb.RangeRequest); ok && a.kind == streamCall && !r.GetSerializable() {
		return s.Gate.ConfirmWithQuorum(a.ctx, a.rule) // a stream can't be checked after its read, as a unary call is
	}
	return s.Gate.Confirm(a.ctx, a.rule)
}

// WrongData returns an error if this member must not serve a request because its data is wrong. Requests that inspect
// the member or save its data are always served. method is empty for an HTTP request.
//
// A member of an accidental second cluster refuses all other requests. That includes MemberList, because clients would
// take their endpoints from it. A member whose data differs from the majority's also serves logins, which the operator
// needs, and passes renewals of leases to the leader.
func (s *Server) WrongData(method string, rule route.Redirect) error {
	switch g := s.cfg.Node.Glance(); {
	case g.Duplicate && (rule != route.Keep || method == pb.Cluster_MemberList_FullMethodName):
		return ErrDuplicate
	case rule == route.Keep, method == pb.Auth_Authenticate_FullMethodName, method == pb.Lease_LeaseKeepAlive_FullMethodName:
		return nil
	default:
		return s.cfg.Guard.Check(g.Self)
	}
}

// review returns the error with which a gRPC call ends, given the error of its admission or its handler. The member's
// state may have changed while the call was served.
func (s *Server) review(a *admission, err error) error {
	if _, sent := errors.AsType[redirectError](err); sent || a.exempt {
		return err
	}
	// The call was refused before its caller was accepted, so the steps below must not tell the caller about this member.
	// If the cause is a login token that a new login would replace, the stream ends as it would in its handler.
	if !a.callerChecked {
		if (a.isRenewal() || a.method == pb.Watch_Watch_FullMethodName) && s.awaitNewLogin(a.ctx, err) {
			return reopenError{"can't open the stream now", err}
		}
		return err
	}
	unary, rule, changes := a.kind == unaryCall, a.rule.Redirect, a.rule.Audit == route.Change

	// 1. The call was canceled; see [Server.armCancel]. A write that may be in the log keeps its timeout error.
	cause := context.Cause(a.ctx)
	if moved, ok := errors.AsType[redirectError](cause); ok {
		return moved
	}
	lostLeader := err != nil && errors.Is(cause, rpctypes.ErrGRPCNoLeader) && !(unary && changes)
	if lostLeader || a.needsLeader && errors.Is(err, rpctypes.ErrNoLeader) { // Lock and Election return a client's errors
		err = rpctypes.ErrGRPCNoLeader
	}

	// 2. The data was found to be wrong. The node itself withholds the result of a write.
	if cause := s.WrongData(a.method, rule); cause != nil && unary && (!changes || hadNoEffect(err)) {
		return redirectError{cause}
	}

	// 3. The server has begun to stop during a login. With this login token, a client would wait for the restart in order
	// to resume its watches, and then lose them, because a restart forgets simple tokens.
	if a.method == pb.Auth_Authenticate_FullMethodName && wait.IsClosed(s.ending) && resumesWatches(a.ctx) {
		return redirectError{muster.ErrStopped}
	}
	if err == nil || rule == route.Keep {
		return err
	}

	// 4. The call has failed without an effect, and this member now sends its clients away.
	if errors.Is(err, muster.ErrDiskFull) && s.cfg.Member.Reconsider() {
		ctx, cancel := context.WithTimeout(a.ctx, s.MaxLag()/4)
		defer cancel()
		_ = s.state.Await(ctx, func(m memberState) bool { return m.Redirect != nil }) // checked below
	}
	m := s.memberState(false)
	redirects := m.Redirect != nil && hadNoEffect(err)
	if unary && redirects {
		return redirectError{m.Redirect}
	}

	// 5. A stream that renews leases has failed. etcd's Go client gives its leases up after a timeout, and after the "no
	// leader" of a member that lags and so can't check a new login token.
	switch {
	case !a.isRenewal():
		return err
	case m.joining && isUnavailable(err):
		return redirectError{errJoining}
	case !redirects || !m.hasData:
		return err
	case !m.knowsLeader:
		return redirectError{err}
	}
	_ = wait.Sleep(a.ctx, goClientPause) // that client retries without a pause
	return redirectError{m.Redirect}
}

// hadNoEffect reports whether err shows that a request was refused before it was proposed.
func hadNoEffect(err error) bool {
	return errors.Is(err, muster.ErrDiskFull) || errors.Is(err, muster.ErrNotMember) ||
		errors.Is(err, muster.ErrStateDiffers) || errors.Is(err, rpctypes.ErrGRPCNoLeader)
}
