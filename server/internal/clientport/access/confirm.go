package access

import (
	"context"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// A client certificate is checked when a request arrives. While the request then waits for the member to catch up, the
// member may learn that the certificate is no longer valid. So this file checks the certificate again.

// maxStaleness is the maximum age of this member's last read index when it accepts a write from a client with a
// certificate. It limits how long a revoked certificate can still write: the state machine checks the user of a
// write, but not the certificate.
const maxStaleness = time.Second

// Confirm checks the client certificate of an admitted request again, and returns a gRPC error if it is no longer
// valid. The caller must first wait until this member has caught up as far as rule requires. ctx must carry the
// client's gRPC peer information.
func (g *Gate) Confirm(ctx context.Context, rule route.Rule) error {
	// A stale member must catch up before accepting a write, to learn of revoked certificates. Root-only requests are
	// exempt: they have either waited for a read index already, or must work without a quorum.
	isWrite := rule.Audit == route.Change && (rule.Permission == route.ByRequest || rule.Permission == route.User)
	return g.confirm(ctx, rule, isWrite)
}

// ConfirmWithQuorum is like [Gate.Confirm], but lets a stale member catch up whatever the rule is.
func (g *Gate) ConfirmWithQuorum(ctx context.Context, rule route.Rule) error {
	return g.confirm(ctx, rule, true)
}

// confirm checks the client certificate again. If needsQuorum is set, it first lets a stale member catch up.
func (g *Gate) confirm(ctx context.Context, rule route.Rule, needsQuorum bool) error {
	if g == nil || rule.Permission == route.Public {
		return nil
	}
	_, state, err := g.connectionOf(ctx)
	if err != nil || state == nil || len(state.VerifiedChains) == 0 {
		return err
	}
	if needsQuorum {
		if err := g.syncIfStale(ctx); err != nil {
			return err
		}
	}
	return g.checkCertificate(ctx, state.VerifiedChains)
}

// syncIfStale waits until this member has applied everything that was committed more than maxStaleness ago.
func (g *Gate) syncIfStale(ctx context.Context) error {
	if last := g.synced.Load(); last != nil && time.Since(*last) < maxStaleness {
		return nil
	}
	start := time.Now()
	err := g.Users.SyncUsers(ctx)
	if err == nil {
		g.synced.Store(&start)
	}
	return err
}
