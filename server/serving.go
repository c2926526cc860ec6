package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/service"
)

// obstacle is a condition that keeps this member from serving some or all requests.
type obstacle struct {
	check string // the name by which a health check excludes it
	alarm bool
	err   error

	// local is set if the condition makes requests fail on this member, but may not affect the others. Clients are then
	// redirected to another member, if one can serve them.
	local bool
	// reason is set if nothing else in the output of `muster why` describes this condition. servingService then adds
	// an entry for it.
	reason func(error) event.Reason
}

// These are the names of the health checks that fail while a member can't serve. An alarm's check has the alarm's name.
const (
	checkStopping     = "not_stopping"
	checkData         = "data_corruption"
	checkCluster      = "cluster"
	checkDisk         = "disk"
	checkVote         = "vote"
	checkCopies       = "min_copies"
	checkSerializable = "serializable_read"
	checkLinearizable = "linearizable_read"
)

// obstacles lists the conditions that keep a member from serving, in the order in which they are reported.
type obstacles []obstacle

// first returns the error of the first condition in the list that satisfies the predicate, or nil.
func (all obstacles) first(counts func(obstacle) bool) error {
	if i := slices.IndexFunc(all, counts); i >= 0 {
		return all[i].err
	}
	return nil
}

// obstacles returns the conditions that keep this member from serving now, if any. The health checks, `muster why`, the
// metric muster_serving and the redirection of clients all use this list. It does not block.
func (s *Server) obstacles() obstacles {
	all := s.obstaclesOf(s.node.Status())
	// Report the member as unhealthy while it redirects clients. A member that has recovered keeps redirecting them
	// until the next periodic check.
	if s.redirect.sendsAway() && all.first(isLocal) == nil {
		err := errors.New("it has just recovered, and still sends its clients to the other members")
		all = append(all, obstacle{check: checkLinearizable, err: err, reason: diagnose.NotServingRecovered})
	}
	return all
}

// obstaclesOf returns the conditions that keep a member with status st from serving. Unlike [Server.obstacles], it
// doesn't count an ongoing client redirect, because its result decides whether to redirect.
func (s *Server) obstaclesOf(st *cluster.Status) (out obstacles) {
	add := func(o obstacle) {
		if o.err != nil {
			out = append(out, o)
		}
	}
	why := s.nodeWhy()
	self, _ := st.Member(st.Self.ID)
	because := func(text string) error {
		if len(why) > 0 {
			text += ": " + why[0].Text
		}
		return errors.New(text)
	}

	for _, a := range s.store.Alarms() {
		name := a.GetAlarm().String()
		add(obstacle{check: name, alarm: true, err: errors.New("ALARM " + name)}) // as in etcd
	}
	if name := pb.AlarmType_NOSPACE.String(); s.reserve.Refuses() {
		add(obstacle{check: name, alarm: true, err: errors.New("ALARM " + name)}) // it is about to be raised
	}
	add(obstacle{check: checkData, err: s.services.CheckData(), local: true})
	if s.node.Glance().Duplicate {
		add(obstacle{check: checkCluster, err: etcdapi.ErrDuplicate, local: true})
		add(obstacle{check: checkSerializable, err: etcdapi.ErrDuplicate})
	}

	// Report a disk stall until the disk has been fast for a while, but redirect clients only while the member lags.
	switch {
	case slices.ContainsFunc(why, diagnose.IsDiskFull):
		add(obstacle{check: checkDisk, err: errors.New("the disk of this member is full"), local: true})
	case s.reserve.WillFill():
		add(obstacle{check: checkDisk, err: errors.New("the disk of this member is about to fill up"), local: true})
	case self.DiskStalled > 0:
		cutOff := st.Leader != 0 && s.node.Glance().Leader == 0
		err := fmt.Errorf("the disk has been stalled for %s", units.Span(self.DiskStalled))
		add(obstacle{check: checkDisk, err: err, local: cutOff})
	case self.ApplyStalled > 0:
		add(obstacle{check: checkDisk, err: fmt.Errorf("the store has been stalled for %s", units.Span(self.ApplyStalled))})
	}

	switch {
	case st.ClusterID.IsZero():
		err := because("not a member of a cluster yet")
		add(obstacle{check: checkSerializable, err: err})
		add(obstacle{check: checkLinearizable, err: err, local: true})
	case s.store.Migration().Incomplete():
		add(obstacle{check: checkLinearizable, err: errors.New("the migration has not copied all data of etcd yet")})
	case st.Leader == 0 && !st.Transferring: // during a transfer, requests only wait for a moment
		add(obstacle{check: checkLinearizable, err: because("RAFT NO LEADER")}) // as in etcd
	case st.Committed > 0 && st.Committed == s.redirect.stuckAt.Load(): // reads work, because they need no disk
		err := errors.New("new entries of the log are not being committed, because no quorum of voters has written them")
		add(obstacle{check: checkLinearizable, err: err, reason: diagnose.NotServingNoCommits})
	case !s.isCaughtUp() && st.Applied < st.Committed && !s.store.JumpDue(): // the jump, below, is the lasting cause
		err := fmt.Errorf("it has just started, and has applied the log up to index %d of %d", st.Applied, st.Committed)
		add(obstacle{check: checkLinearizable, err: err, reason: diagnose.NotServing})
	}
	if s.store.JumpDue() && !st.ClusterID.IsZero() {
		err := errors.New("the cluster was restored, and its leader has not committed the jump of the revision yet")
		add(obstacle{check: checkSerializable, err: err})
		add(obstacle{check: checkLinearizable, err: err, reason: notServingIf(st.Leader != 0)})
	}
	if due := s.redirect.due.Load(); st.Applied < due {
		err := fmt.Errorf("it has applied the log up to index %d, and another member had applied index %d more than %s ago",
			st.Applied, due, units.Span(s.api.MaxLag().Milliseconds()))
		add(obstacle{check: checkLinearizable, err: err, local: true, reason: diagnose.NotServing})
	}

	// A member that replaces a voter is not ready until it votes. If it looked healthy earlier, an operator would
	// stop the next member, and the cluster would lose its quorum.
	if self.DueToVote || st.Joint && self.Replaces != 0 {
		add(obstacle{check: checkVote, err: errors.New("this member replaces a voter, and doesn't vote yet"), reason: diagnose.NotServing})
	}
	// A member that has missed writes is not ready either, because it can't take over from the leader.
	if st.Degraded.Lacks(st.Self.ID) {
		err := errors.New("this member lacks the latest writes, and the cluster needs its copy")
		add(obstacle{check: checkVote, err: err, reason: diagnose.NotServing})
	}
	if st.Degraded != nil && st.Degraded.Refused {
		add(obstacle{check: checkCopies, err: muster.ErrTooFewCopies})
	}
	switch {
	case s.leaving.Load():
		add(obstacle{check: checkStopping, err: errors.New("the server is stopping"), reason: notServingIf(s.node.Err() == nil)})
	case st.State == "stopped": // for example because its data is damaged; closing the store may take long
		add(obstacle{check: checkStopping, err: because("the member has stopped")})
	}
	return out
}

// notServingIf returns a value for obstacle.reason: the general reason NotServing if unexplained is true, or else nil.
func notServingIf(unexplained bool) func(error) event.Reason {
	if unexplained {
		return diagnose.NotServing
	}
	return nil
}

// apiMember implements etcdapi.Member. It is a type of its own so that its methods are not part of the public API.
type apiMember struct{ *Server }

// Obstacles implements etcdapi.Member. Every call of a client asks for them, so they are much cheaper than
// [Server.obstacles], from which the field Redirect follows.
func (s apiMember) Obstacles() etcdapi.Obstacles {
	g, v := s.node.Glance(), s.redirect.verdict.Load()
	o := etcdapi.Obstacles{
		Starting: !s.isCaughtUp(), LogBehind: max(g.Committed, g.Applied) < s.redirect.due.Load(), Filling: s.reserve.WillFill(),
		Redirect: v.cause, RedirectChanged: v.replaced,
	}
	if !g.ClusterID.IsZero() {
		return o
	}
	reasons, silent := s.node.RecentWhy(), 0
	o.ClusterExists = clusterExists(reasons)
	for _, why := range reasons {
		switch why.Code {
		case reasoncode.SeedUnreachable:
			silent++
		case reasoncode.WaitingForCoordinator, reasoncode.WaitingForPromises, reasoncode.WaitingForAcceptance, reasoncode.CheckingTarget:
		default:
			return o
		}
	}
	o.AllSeedsRespond, o.MostSeedsRespond = silent == 0, s.cfg.Node.Expect == 0 && 2*silent < len(s.cfg.Node.Seeds)
	return o
}

// Reconsider implements etcdapi.Member.
func (s apiMember) Reconsider() bool {
	wait.Notify(s.redirect.wake)
	return len(s.node.Status().Members) > 1
}

// CheckData implements etcdapi.Member.
func (s apiMember) CheckData() error {
	for _, r := range s.nodeWhy() {
		if r.Code == reasoncode.ConflictLogsDiffer && r.Peer != s.node.Glance().Self {
			return errors.New("the cluster has lost acknowledged writes, and `muster why` names the member that has them")
		}
	}
	return s.services.CheckData()
}

// makesUnready reports whether clients should switch to another member because of o. The NOSPACE alarm doesn't count:
// it affects all members, and clients must still connect in order to delete data. Nor does a cluster policy that
// refuses writes.
func (o obstacle) makesUnready() bool {
	return o.check != pb.AlarmType_NOSPACE.String() && o.check != checkCopies
}

// isServing reports whether clients should use this member.
func (s *Server) isServing() bool {
	return s.isCaughtUp() && s.obstacles().first(obstacle.makesUnready) == nil
}

// isCaughtUp reports whether this member has caught up with a leader since it was started.
func (s *Server) isCaughtUp() bool { return wait.IsClosed(s.begun) }

// keepConnections keeps connections to the members in other zones open, if the policy restricts voters to some zones.
// If the leadership moves to another region, lease renewals can then be forwarded at once. A new connection would take
// up to three round trips, long enough for a client to give up a short lease.
func (s *Server) keepConnections(ctx context.Context) {
	for s.cfg.storesData() && wait.Tick(ctx, 2*time.Second) == nil {
		st := s.services.Node.Status()
		if len(st.Policy.VoterZones) == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
		wait.Each(st.Members, func(_ int, m cluster.MemberStatus) {
			if m.Connected && m.Zone != st.Self.Zone {
				_, _ = s.node.Ask(ctx, m.ID, []byte{service.ServingRequest})
			}
		})
		cancel()
	}
}

// whyNotServing explains why this member sends its clients away, or else describes the first obstacle that no other
// reason describes.
func (s *Server) whyNotServing() []event.Reason {
	all := s.obstacles()
	if i := slices.IndexFunc(all, isLocal); i >= 0 && s.redirect.sendsAway() && !s.node.Glance().ClusterID.IsZero() {
		reason := all[i].reason
		if reason == nil {
			reason = diagnose.NotServingExplained
		}
		return []event.Reason{reason(fmt.Errorf("it sends them to the other members, because %w", all[i].err))}
	}
	for _, o := range all {
		if o.reason != nil {
			return []event.Reason{o.reason(o.err)}
		}
	}
	return nil
}

// servingService returns the service that reports why this member can't serve.
func (s *Server) servingService() service.Service {
	return service.Service{
		Run: s.keepConnections,
		Why: s.whyNotServing,
		Gauges: func(gauge service.Gauge) {
			serving := 0.0
			if s.isServing() {
				serving = 1
			}
			gauge("muster_serving", "1 if clients should use this member, and 0 otherwise.", serving)
		},
	}
}
