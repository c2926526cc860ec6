package node

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// TestChangesOutside: a node that is in no cluster yet is told apart from one that was
// removed, to which its own removal has happened, also a moment before it stops for it.
func TestChangesOutside(t *testing.T) {
	n := &Node{ctx: t.Context(), live: live.New(live.Config{})}
	n.cfg.Self.NodeID = 7
	for stage, want := range map[wire.Stage]error{
		wire.Blank:    live.ErrNotMember,
		wire.Promised: live.ErrNotMember,
		wire.Removed:  member.ErrRemoved,
	} {
		n.live.Publish(&member.View{Stage: stage})
		if err := n.SetPolicy(t.Context(), nil, ""); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", stage, err, want)
		}
		if err := n.Remove(t.Context(), n.cfg.Self.NodeID, false); (err == nil) != (stage == wire.Removed) {
			t.Errorf("%s: leave: %v", stage, err)
		}
	}
}
