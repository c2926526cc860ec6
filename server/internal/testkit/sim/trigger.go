package sim

import "github.com/musterhq/muster/internal/testkit/crashfs"

// moment names a point in a member's work, such as writing a vote, where a failure is especially likely to expose a
// bug.
type moment string

const (
	onJoint    moment = "joint"    // a leader shows a joint configuration
	onPromise  moment = "promise"  // a founding node has promised a ballot or accepted a proposal
	onVote     moment = "vote"     // a vote is on disk and may have been sent
	onSnapshot moment = "image"    // a snapshot was received
	onAdded    moment = "added"    // a learner was added
	onPromoted moment = "promoted" // a learner was promoted
	onElected  moment = "elected"  // a member has become leader
	onAppend   moment = "append"   // entries were written
	onSwap     moment = "swap"     // a wiped voter was replaced by its new node
)

var moments = []moment{onJoint, onPromise, onVote, onSnapshot, onAdded, onPromoted, onElected, onAppend, onSwap}

// trigger is a pending fault. It strikes the next process that reaches a given point, such
// as just after writing a vote.
type trigger struct {
	at moment
	n  uint64
}

// addTrigger arms a fault that strikes when a process reaches a certain point (see
// [moment]). Points that are rarely reached are chosen more often.
func (w *World) addTrigger(f Fault) {
	at := onSwap
	if i := f.N % uint64(len(moments)+2); i < uint64(len(moments)) {
		at = moments[i]
	}
	w.triggers = append(w.triggers, trigger{at, f.N / 16})
}

// reached records that p has reached a critical step, such as writing a vote. If faults are armed for that step, one of
// them is injected now or shortly afterwards.
func (w *World) reached(at moment, p *process) {
	if w.onMoment != nil {
		w.onMoment(at, p)
	}
	for i, a := range w.triggers {
		if a.at != at {
			continue
		}
		w.triggers = append(w.triggers[:i:i], w.triggers[i+1:]...)
		d := instant(0)
		if a.n%2 == 0 {
			d = instant(a.n/2%1000) * millisecond / 20
		}
		w.schedule(d, "trigger", p, func() { w.fire(a, p) })
		return
	}
}

func (w *World) fire(a trigger, p *process) {
	if w.healing {
		return
	}
	w.logf("fault at the moment %s: %s", a.at, p.node.host)
	w.saw(triggered(a.at))
	switch x := a.n / 2000; x % 6 {
	case 0:
		p.node.kill()
	case 1:
		w.isolate(p.node)
	case 2:
		p.node.pause(instant(x/8%3000) * millisecond)
	case 3:
		p.node.disk.cut, p.node.disk.mode, p.node.disk.seed = 1+int(x/8%4), crashfs.Mode(x/32%uint64(crashfs.Modes)), x
	default:
		p.node.crash(crashfs.Mode(x/8%uint64(crashfs.Modes)), x)
	}
}
