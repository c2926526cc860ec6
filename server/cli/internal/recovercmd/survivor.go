package recovercmd

import (
	"context"

	"github.com/musterhq/muster"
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
