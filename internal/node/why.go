package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// Why returns what this node waits for, and what would end the wait. It sends no requests.
func (n *Node) Why() []event.Reason { return diagnose.Why(n.state(n.live.View())) }

// cachedWhy is a result of Why, with the view from which it was computed.
type cachedWhy struct {
	view    *member.View
	at      time.Time
	reasons []event.Reason
}

// RecentWhy is like Why, but cheap enough for every failed request: it reuses its result until the node's status
// changes, for at most a heartbeat interval. The caller must not modify the result.
func (n *Node) RecentWhy() []event.Reason {
	c, v := n.recentWhy.Load(), n.live.View()
	if c == nil || c.view != v || time.Since(c.at) >= n.cfg.Heartbeat {
		c = &cachedWhy{v, time.Now(), diagnose.Why(n.state(v))}
		n.recentWhy.Store(c)
	}
	return c.reasons
}

// warnWhileWaiting logs why this node has no cluster or no leader, once the wait is longer than a normal start or
// election. It logs each reason once for each wait, and returns when the node stops.
func (n *Node) warnWhileWaiting() {
	patience := max(3*n.live.ElectionTimeout, 3*time.Second)
	wasMember, since, logged := n.live.View().InCluster(), time.Now(), map[[2]string]bool{}
	for wait.Tick(n.ctx, time.Second) == nil {
		v := n.live.View()
		if live.HasLeader(v) || v.InCluster() != wasMember { // a new member gets time for its first election
			since = time.Now()
			clear(logged)
		}
		if wasMember = v.InCluster(); time.Since(since) < patience {
			continue
		}
		for _, r := range n.Why() {
			if key := [2]string{r.Code, r.Addr}; !logged[key] && !diagnose.IsConflict(r) { // a conflict has its own event
				logged[key] = true
				n.log.Warn(r.Text, "reason", r.Code, "way_out", r.WayOut)
			}
		}
	}
}

// state returns the input for package diagnose: the event loop's view v, plus the
// state of connections, the disk, snapshot transfers and discovery.
func (n *Node) state(v *member.View) *diagnose.State {
	now := time.Now()
	self, _ := v.Status.Member(v.Status.Self.ID)
	s := &diagnose.State{
		Status: v.Status, Membership: v.Membership.Clone(),
		Core: slices.Concat(v.Why, n.scrubber.Why(), n.Keyring.Why(), n.TLSMove.Why(),
			whyDescriptors(n.cfg.Descriptors), n.Clocks.Why(), n.hashes.WhyReplayDiffers(), n.reserve.why()),
		OtherClusters: v.OtherClusters,
		Reach: reach.Report{
			Self: v.Status.Self.ID, Name: v.Status.Self.Name, Leader: v.Status.Leader, State: v.Status.State,
			Election: v.Election, Links: []reach.Link{}, Settings: n.cfg.CommonSettings,
		},
		Refusals:     n.refusals.own(now),
		DiskFull:     n.disk.full(),
		DiskWasFull:  n.disk.wasFull(),
		DiskLow:      n.disk.low.Load(),
		DiskStalled:  max(time.Duration(self.DiskStalled)*time.Millisecond, n.loopStalled()),
		ApplyStalled: time.Duration(self.ApplyStalled) * time.Millisecond,
		Backlog:      n.backlog.slowApply(),
		Differences:  n.hashes.WhyMembersDiffer(),
		SnapshotTime: v.SnapshotTime,
		SnapshotErr:  cmp.Or(n.machineFault, v.SnapshotErr),
		Transfers:    n.streams.transfers(now, n.cfg.SnapshotRate),
	}
	for i, m := range s.Membership.Members {
		s.Membership.Members[i].PeerAddr = v.Addr(m)
	}
	for _, p := range n.tr.Peers() {
		l := reach.Link{Peer: p.ID, Connected: p.Connected, Heard: -1, Err: p.Err, Refused: p.Refusal != nil}
		l.For = now.Sub(cmp.Or(p.Since, p.Began)).Milliseconds()
		if !p.Heard.IsZero() {
			l.Heard = now.Sub(p.Heard).Milliseconds()
		}
		s.Reach.Links = append(s.Reach.Links, l)
		s.Peers = append(s.Peers, diagnose.Peer{Link: l, Addr: p.Addr, Refusal: p.Refusal, OwnRefusal: p.OwnRefusal,
			ClockAhead: n.Clocks.Ahead(p.ID)})
	}
	for _, x := range n.sources {
		s.Sources = append(s.Sources, x.describe())
	}
	return s
}

// checkMachine runs the state machine's self-check, if it has one. It logs any problems and saves the error for Why.
func (n *Node) checkMachine() {
	checker, ok := n.cfg.Disk.Machine.(statemachine.Checker)
	if !ok {
		return
	}
	warnings, err := checker.Check()
	for _, warning := range warnings {
		n.log.Warn("the state machine reports a possible fault", "warning", warning)
	}
	if n.machineFault = err; err != nil {
		why := diagnose.SnapshotFailed(err)
		n.log.Warn(why.Text, "reason", why.Code, "way_out", why.WayOut)
	}
}

// surveyTimeout is how long Survey waits for each member.
const surveyTimeout = time.Second

// Survey concurrently asks every other member what it is waiting for and which members it can reach. It uses the peer
// addresses, because client ports may be unreachable. It returns within about a second.
func (n *Node) Survey(ctx context.Context) event.Survey {
	v := n.live.View()
	out := event.Survey{Members: []event.MemberReport{}, Reasons: []event.Reason{}}
	if !v.InCluster() || n.ctx.Err() != nil {
		return out
	}
	others := slices.DeleteFunc(n.state(v).MembersByName(), func(m cluster.Member) bool { return m.ID == v.Status.Self.ID })
	out.Members = make([]event.MemberReport, len(others))
	reports := make([]*reach.Report, len(others))
	wait.Each(others, func(i int, m cluster.Member) {
		out.Members[i], reports[i] = n.fetchReport(ctx, v.Addr(m), m)
	})
	out.Reasons = append(out.Reasons, diagnose.Survey(n.state(v), reports)...)
	return out
}

// fetchReport asks member m at addr what it waits for and which members it can reach. The second result is nil if m
// has not sent its connections.
func (n *Node) fetchReport(ctx context.Context, addr string, m cluster.Member) (event.MemberReport, *reach.Report) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	w := event.MemberReport{ID: m.ID, Name: m.Name}
	resp, _, err := n.tr.Call(ctx, addr, m.ID, wire.Request{Reach: &wire.Reach{}})
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		w.Err = fmt.Sprintf("no answer at %s within %s", addr, surveyTimeout)
	case err != nil:
		w.Err = err.Error()
	case resp.Reach == nil && resp.Nack != nil:
		w.Err = "it refuses the request: " + resp.Nack.Reason
	case resp.Reach == nil:
		w.Err = "it doesn't understand the request: it runs another version"
	default:
		w.Contacts = diagnose.Contacts(&resp.Reach.Reach)
		if err := json.Unmarshal(resp.Reach.Why, &w.Reasons); err != nil {
			w.Err = "its reasons can't be read: " + err.Error()
		}
		return w, &resp.Reach.Reach
	}
	return w, nil
}

// answerReach answers the Survey of another member of the same cluster.
func (n *Node) answerReach(peer wire.Hello) wire.Response {
	v := n.live.View()
	if !v.InCluster() || peer.ClusterID != v.Status.ClusterID {
		return member.NotMemberResponse()
	}
	s := n.state(v)
	why, err := json.Marshal(diagnose.Why(s))
	if err != nil {
		return wire.Response{Nack: &wire.Nack{Code: "failed", Reason: err.Error()}}
	}
	return wire.Response{Reach: &wire.ReachReply{Reach: s.Reach, Why: why}}
}
