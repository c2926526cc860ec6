package sim

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// stop stops a member as SIGTERM does: the member transfers leadership and lets a learner
// vote in its place. Both steps have a short timeout.
func (w *World) stop(f Fault) {
	if p := w.node(f.A).member(); p != nil {
		w.logf("operator: %s is told to stop", p.node.host)
		s := &stop{w: w, p: p, until: w.now + 4*election}
		w.stops = append(w.stops, s)
		if p.leads() {
			s.steps = p.m.StandDown()
			p.m.TransferLeadership(0)
			p.m.Drive()
		}
		s.scheduleNext()
	}
}

// stop is a member that is stopping.
type stop struct {
	w     *World
	p     *process
	steps []wire.Step // change that lets another member vote, chosen while this one led
	until instant     // time at which it stops waiting
	over  bool
}

// open reports whether the graceful stop is still in progress.
func (s *stop) open() bool { return !s.over && s.p.alive() }

// scheduleNext advances a graceful stop. It polls until another member is the leader, and
// then asks for a learner to replace this voter. It ends the process if the wait times out
// or no replacement is possible.
func (s *stop) scheduleNext() {
	v := &s.p.view.Status
	switch waits := s.p.leads() || v.Leader == 0; {
	case waits && s.w.now < s.until:
		s.w.schedule(heartbeatTime, "stopping", s.p, s.scheduleNext)
	case waits || !s.mayStandDown():
		s.end("")
	default:
		s.standDown()
	}
}

// mayStandDown reports whether the member is a voter and there is a learner.
func (s *stop) mayStandDown() bool {
	voter, spare := false, false
	for _, m := range s.p.view.Membership.Members {
		voter = voter || m.ID == s.p.self.NodeID && m.Role == cluster.Voter
		spare = spare || m.Role == cluster.Learner
	}
	return voter && spare
}

func (s *stop) standDown() {
	p := s.p
	if len(s.steps) == 0 {
		s.steps = []wire.Step{{Op: wire.OpStandDown, Member: cluster.Member{ID: p.self.NodeID}}}
	}
	c := wire.Change{Request: fmt.Sprintf("stop-%s-%d", p.self.NodeID, p.boots), Steps: s.steps, Why: "it stops"}
	p.m.Change(c, func(r wire.ChangeReply) {
		if r.Status == wire.ChangeApplied {
			s.w.saw(stoodDown)
		}
		s.end(fmt.Sprintf(": %s %s", r.Status, r.Reason))
	})
	p.m.Drive()
	p.input("stopping", 2*election, func() { s.end(": no answer in time") })
}

// end completes the stop by killing the process, unless the run has entered its final,
// fault-free phase. The argument is appended to the transcript line.
func (s *stop) end(how string) {
	if s.over {
		return
	}
	s.over = true
	s.w.schedule(0, "stopped", s.p, func() {
		if !s.w.healing {
			s.w.logf("%s stops%s", s.p.node.host, how)
			s.p.node.kill()
		}
	})
}

func (p *process) leads() bool { return p.view.Status.State == "leader" }
