package formation

import (
	"fmt"
	"strings"
)

// trace describes the steps that led to the world state in slot, one per line.
func (x *explorer) trace(slot uint32) string {
	var b strings.Builder
	p := x.first()
	for i, k := range x.seen.path(slot)[1:] {
		var next *worldState
		var w *expander
		w = x.newExpander(func(n *step) {
			if next == nil && key(n.sum) == k {
				next = &worldState{}
				w.nextState(n, next)
				fmt.Fprintf(&b, "%3d. %s\n", i+1, x.describeStep(w.p, n))
			}
		})
		w.expand(p)
		if next == nil {
			return b.String() + "the trace is incomplete: a step was not found again\n"
		}
		p = next
	}
	return b.String()
}

// describeStep describes one step.
func (x *explorer) describeStep(p *worldState, n *step) string {
	host, old := x.hosts[n.host], p.nodes[n.host]
	var parts []string
	parts = append(parts, host+" "+x.describeInput(old, n))
	if !same(old.n.disk, n.to.n.disk) && n.input&kinds != wiped {
		parts = append(parts, "saves "+describe(n.to.n.disk))
	}
	for _, a := range n.added {
		if text := x.describeSent(a); text != "" {
			parts = append(parts, text)
		}
	}
	if n.input >= thenCrash {
		parts = append(parts, "restarts before it sends anything")
	}
	return strings.Join(parts, "; ")
}

// describeInput describes what happened to the node.
func (x *explorer) describeInput(s *nodeState, n *step) string {
	in := n.input
	if in >= thenCrash {
		in -= thenCrash
	}
	switch in & kinds {
	case arrives:
		return x.describeReceived(x.records[in&^kinds])
	case blank:
		d := diskNumber(in)
		return fmt.Sprintf("sees %s/%02x in no cluster", x.hosts[d.host], x.incarnation(d)[0])
	case silent:
		return fmt.Sprintf("gets no response from %s", x.hosts[in&^kinds])
	case startsAttempt:
		return "starts an attempt"
	case restart:
		return "restarts"
	case moved:
		return fmt.Sprintf("is moved to %s, and a blank node %02x replaces it", x.hosts[x.spare], n.to.n.cfg.Self.Incarnation[0])
	case abandons:
		return "abandons its genesis on the command of an operator"
	}
	return fmt.Sprintf("is wiped and is now %02x", n.to.n.cfg.Self.Incarnation[0])
}

func (x *explorer) describeReceived(n *historyRecord) string {
	from := n.msg.from
	switch q, y := n.msg.req, n.msg.resp; {
	case n.kind == isMemberHello:
		how := "sees"
		if y.Probe == nil {
			how = "learns from"
		}
		return fmt.Sprintf("%s %s that it is in %s", how, from, x.known(n.msg.hello.ClusterID).name())
	case q != nil && q.Prepare != nil:
		return fmt.Sprintf("is asked by %s for promise %s", from, ballot(n.ballot))
	case q != nil && q.Accept != nil:
		return fmt.Sprintf("is asked by %s to accept %s %s", from, ballot(n.ballot), short(q.Accept.Genesis))
	case q != nil && q.Commit != nil:
		return fmt.Sprintf("is told by %s to commit %s", from, short(q.Commit.Genesis))
	case q != nil:
		return fmt.Sprintf("is asked by %s to add it", from)
	case y.Promise != nil:
		return fmt.Sprintf("has received the promises, the last from %s", from)
	case y.Accept != nil:
		return fmt.Sprintf("has received the acceptances, the last from %s", from)
	}
	return "is added by " + from
}

func (x *explorer) describeSent(n *historyRecord) string {
	switch q, y := n.msg.req, n.msg.resp; {
	case n.kind > isResponse:
		return ""
	case q != nil && q.Prepare != nil:
		return fmt.Sprintf("asks %s/%02x for promise %s", n.msg.to, q.Prepare.To[0], ballot(n.ballot))
	case q != nil && q.Accept != nil:
		return fmt.Sprintf("asks %s/%02x to accept %s", n.msg.to, q.Accept.To[0], short(q.Accept.Genesis))
	case q != nil && q.Commit != nil:
		return fmt.Sprintf("tells %s to commit", n.msg.to)
	case q != nil:
		return fmt.Sprintf("asks %s to join", n.msg.to)
	case y.Promise != nil && y.Promise.Genesis != nil:
		return fmt.Sprintf("promises %s, having accepted %s %s", ballot(n.ballot), ballot(y.Promise.Accepted), short(y.Promise.Genesis))
	case y.Promise != nil:
		return fmt.Sprintf("promises %s", ballot(n.ballot))
	case y.Accept != nil:
		return fmt.Sprintf("accepts at %s", ballot(n.ballot))
	}
	return "adds " + n.msg.to
}
