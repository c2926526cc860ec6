package tokenhash

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
)

// fakeNode has one peer.
type fakeNode struct {
	down bool
	err  error // the peer's response
}

func (n *fakeNode) Status() *cluster.Status {
	return &cluster.Status{Members: []cluster.MemberStatus{{Member: cluster.Member{ID: 2}, Connected: !n.down}}}
}

func (n *fakeNode) Ask(context.Context, cluster.NodeID, []byte) ([]byte, error) { return nil, n.err }

func TestSurveyFollowsUpgradeAndDowngrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{}
		s := NewSurvey(n)
		for _, step := range []struct {
			peer string
			node fakeNode
			want bool
		}{
			{"has never responded", fakeNode{err: muster.ErrUnknownOutcome}, false},
			{"is not upgraded", fakeNode{err: muster.ErrRefused}, false},
			{"is not upgraded, and hangs", fakeNode{err: muster.ErrUnknownOutcome}, false},
			{"is down", fakeNode{down: true}, true},
			{"is upgraded", fakeNode{}, true},
			{"is upgraded, and hangs", fakeNode{err: muster.ErrUnknownOutcome}, true},
			{"is downgraded", fakeNode{err: &muster.AnswerError{}}, false},
		} {
			*n = step.node
			time.Sleep(2 * validFor)
			if got := s.AllAccept(); got != step.want {
				t.Errorf("the peer %s: AllAccept() = %v", step.peer, got)
			}
		}
	})
}
