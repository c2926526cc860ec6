package member

import (
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
)

// A linearizable MemberList reads the published View as soon as ReadIndex returns.
func TestChangeIsPublishedBeforeCallersContinue(t *testing.T) {
	s := newStill(t, 1<<20)
	var replyView *View
	s.m.Change(wire.Change{Request: "1", Policy: map[string]string{"target-voters": "7"}}, func(wire.ChangeReply) { replyView = s.m.view })
	s.m.Drive()
	s.write()
	s.m.Drive() // the change is committed, but not applied
	s.m.Read()
	s.rest()
	for caller, v := range map[string]*View{"change": replyView, "read": s.readView} {
		if v == nil || v.Status.Policy.TargetVoters != 7 {
			t.Errorf("the caller of the %s does not see the new policy", caller)
		}
	}
}
