package maintenance

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// JumpService returns the service with which the leader of a restored cluster raises the revision above those that
// clients may have seen; see [kv.JumpRevision]. Clients and the other services wait until it has.
//
// The store applies only the first jump command, and ignores later ones. So if the leader fails, the next leader can
// propose the command again.
func JumpService(m *service.Member) service.Service {
	lead := func(ctx context.Context, _ uint64) {
		for m.Store.JumpDue() {
			revision := m.Store.NextJump(m.Clock.Now())
			err := service.Propose(ctx, m.Node, m.RequestTimeout, kv.EncodeJump(revision))
			if err == nil {
				logJump(m)
			} else if wait.Sleep(ctx, 100*time.Millisecond) != nil {
				return
			}
		}
	}
	// Service.Lead would wait for the jump. Node.Lead returns when the node stops.
	return service.Service{Run: func(ctx context.Context) { _ = m.Node.Lead(ctx, lead) }}
}

func logJump(m *service.Member) {
	current, compacted := m.Store.Revision()
	m.Log.Info("raised the revision above those of the old cluster", "revision", current, "compacted", compacted)
	if current >= kv.JumpLimit {
		m.Log.Warn("the revision has more than 14 digits, which clients in Lua can't print", "revision", current)
	}
}
