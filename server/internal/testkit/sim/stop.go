package sim

import (
	"github.com/musterhq/muster/internal/network/wire"
)

// stop stops a member gracefully, as SIGTERM does. Within a time limit, the member first transfers its leadership and
// lets a learner replace it as a voter.
func (w *World) stop(f Fault) {
	if p := w.node(f.A).member(); p != nil {
		w.logf("operator: %s is told to stop", p.node.host)
		s := &stop{w: w, p: p}
		w.stops = append(w.stops, s)
		p.input("stopping", stopTime, func() { s.end(": its time is up") })
		s.handOver()
		p.m.Drive()
	}
}

// stopTogether stops up to three members within half a second.
func (w *World) stopTogether(f Fault) {
	for i := range 3 {
		w.after(instant(f.N>>(10*i)%500)*millisecond, "stop", func() {
			if !w.healing {
				w.stop(Fault{A: f.A + i})
			}
		})
	}
}

// stopTime is how long a stopping member tries to transfer its leadership and its vote, as in `muster serve`.
const stopTime = 5 * second

// stop tracks the graceful shutdown of one member.
type stop struct {
	w    *World
	p    *process
	over bool

	wasOnlyVoter bool // the member was the only voter at some time during its shutdown
}

// open reports whether the graceful stop is still in progress.
func (s *stop) open() bool { return !s.over && s.p.alive() }

// handOver makes a stopping member try to transfer its leadership and its vote, at each heartbeat until it is done.
func (s *stop) handOver() {
	if s.over {
		return
	}
	s.wasOnlyVoter = s.wasOnlyVoter || len(s.p.view.Membership.Voters()) == 1
	s.p.m.HandOver(func(r wire.ChangeReply) {
		switch r.Status {
		case wire.ChangeRefused:
			s.end(": " + r.Code)
			return
		case wire.ChangeApplied:
			s.w.saw(stoodDown)
		}
		s.p.input("stopping", heartbeatTime, s.handOver)
	})
}

// end finishes the simulated shutdown by killing the process, unless the run is in its final, fault-free phase. The
// string how is appended to the "stops" message in the transcript.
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
