package recovercmd

import (
	"context"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// inspectSurvivor is like [muster.Inspect], and also checks that the member's data suffices for a start.
func inspectSurvivor(ctx context.Context, dir string) (muster.Inspection, error) {
	r, err := muster.Inspect(dir)
	if err != nil {
		return r, snapshot.ExplainDirectory(ctx, dir, err)
	}
	_, err = snapshot.MarkUnfit(ctx, &r)
	return r, err
}

// committedRevision returns a stopped member's revision as of its commit index, or 0 if its store can't be read.
func committedRevision(ctx context.Context, member *muster.Inspection) (revision int64) {
	if remains, err := muster.OpenRemains(ctx, member.Dir); err == nil {
		defer remains.Close()
		remains.LastIndex = member.Committed
		_ = snapshot.ReadSalvaged(ctx, remains, member.Dir, func(s *kv.Store) { revision, _ = s.Revision() })
	}
	return revision
}
