// Package survivor checks members before a cluster is re-formed from one: which has the most data, whether it can
// start, whether other members still run, and whether the backups have a newer state.
package survivor

import (
	"context"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/salvage"
)

// Inspect is like [muster.Inspect], and also checks that the member's data suffices for a start.
func Inspect(ctx context.Context, dir string) (muster.Inspection, error) {
	r, err := muster.Inspect(dir)
	if err != nil {
		return r, salvage.ExplainDirectory(ctx, dir, err)
	}
	_, err = salvage.MarkUnfit(ctx, &r)
	return r, err
}
