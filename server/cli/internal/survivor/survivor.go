// Package survivor checks a stopped member before a cluster is re-formed from it: whether the member can start,
// whether other members still run, and whether the backups have a newer state.
package survivor

import (
	"context"
	"fmt"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/exit"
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

// ForceNew is like [muster.ForceNew], but refuses a member that could not start afterwards. The operator would
// otherwise give up the other members, which may have the last intact copy. ForceNew calls inspected before it
// changes anything.
func ForceNew(
	ctx context.Context, dir string, opt muster.ForceNewOptions, inspected func(*muster.Inspection) error,
) (muster.Reformation, error) {
	r, err := muster.Inspect(dir)
	if err != nil {
		return muster.Reformation{}, salvage.ExplainDirectory(ctx, dir, err)
	}
	if err := inspected(&r); err != nil {
		return muster.Reformation{}, err
	}
	switch unfit, err := salvage.MarkUnfit(ctx, &r); {
	case err != nil:
		return muster.Reformation{}, err
	case unfit:
		return muster.Reformation{}, UnfitError(&r)
	}
	return muster.ForceNew(dir, opt)
}

// UnfitError returns an error that says why the cluster can't be re-formed from the member. r.Unfit must be set.
func UnfitError(r *muster.Inspection) error {
	return &exit.Error{Code: exit.Data, Err: fmt.Errorf("the cluster can't be re-formed from this member: %s", r.Unfit)}
}
