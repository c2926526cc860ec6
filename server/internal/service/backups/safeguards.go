package backups

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// This file keeps the cluster's policy, number of voters and authority on the target. They are not in the store, so its
// journal doesn't show when they change.

// safeguardsInterval returns the time between two checks whether the cluster's safeguards have changed.
func (p policy) safeguardsInterval() time.Duration {
	return max(min(cmp.Or(p.maxLoss/4, time.Second), time.Second), minPause)
}

// keepSafeguards stores the cluster's safeguards when the uploader starts, and after each change.
func (u *uploader) keepSafeguards(ctx context.Context) {
	var stored cluster.Safeguards
	var retry backoff
	for ctx.Err() == nil {
		now := u.Node.Safeguards()
		// The keyring also changes when a token expires, but the index doesn't.
		if changed := stored.Voters == 0 || now.Index != stored.Index || now.Keyring != stored.Keyring; changed && retry.over() {
			if u.attempt(ctx, taskSafeguards, &retry, u.storeSafeguards) == nil {
				stored = now
			}
		}
		_ = wait.Sleep(ctx, u.policy.safeguardsInterval())
	}
}

// storeSafeguards writes the cluster's safeguards to the target, or replaces their file if it is damaged or missing.
func (u *uploader) storeSafeguards(ctx context.Context) error {
	s := u.Node.Safeguards()
	if err := archive.WriteSafeguards(ctx, u.target, u.series, s); err != nil || u.paused() || !u.current().lacks(s) {
		return err
	}
	// The record only spares the other members the work of saveSafeguardsAlone, so don't wait long for a quorum.
	ctx, cancel := context.WithTimeout(ctx, u.ElectionTimeout)
	defer cancel()
	_ = u.update(ctx, func(e *edit) { e.Safeguards = max(e.Safeguards, s.Index+1) })
	return nil
}

// lacks reports whether s may not be on the target yet.
func (r *backupRecord) lacks(s cluster.Safeguards) bool { return r.On && r.Safeguards <= s.Index }

// saveSafeguardsAlone writes the safeguards that this member knows if the target may lack them. It needs no quorum.
func (s *backups) saveSafeguardsAlone(ctx context.Context) error {
	st, now := s.current(), s.Node.Safeguards()
	if !st.lacks(now) || now.Voters == 0 || !isShared(st.Markers) && st.Uploader != s.Node.Glance().Self {
		return nil
	}
	u := newUploader(s, st)
	if _, err := u.openExisting(ctx, st); err != nil {
		return err
	}
	defer u.target.Close()
	return archive.WriteSafeguards(ctx, u.target, u.series, now)
}

// saveSafeguardsWhileStuck writes the safeguards while the cluster has no leader, because the uploader may have failed
// just after they changed.
func (s *backups) saveSafeguardsWhileStuck(ctx context.Context) {
	var retry backoff
	var next uint64 // the lowest index that this member has not written
	isOn := func() bool { return s.current().On }
	for s.Changes.Await(ctx, wait.NoTimeout, isOn) && wait.Sleep(ctx, s.ElectionTimeout) == nil {
		if index := s.Node.Safeguards().Index; s.Node.Glance().Leader == 0 && index >= next && retry.over() {
			if s.saveSafeguardsAlone(ctx) == nil {
				next = index + 1
			} else {
				retry.failed(time.Second, maxCheckInterval)
			}
		}
	}
}

// saveSafeguardsAtStop writes the safeguards when this member stops. The other members may be about to stop too.
func (s *backups) saveSafeguardsAtStop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := s.saveSafeguardsAlone(ctx); err != nil {
		s.Log.Warn("the last change of the policy, the members or the certificates may not be in the backups", "err", err)
	}
}
