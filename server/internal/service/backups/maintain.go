package backups

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// maintainer looks after the backup files on the target, in periodic passes. A pass lists the files, checks them for
// damage, marks those that have expired, merges small ones, uploads the updated list of files (the catalog), and
// deletes the files that are due. Each step goes file by file, and a step that fails doesn't stop the later ones.
type maintainer struct {
	*uploader
	files *archive.Series // as the current pass has listed them, with their states
	// listed is the wall time at which the current maintenance pass began.
	listed time.Time
	next   time.Time // when the next pass is due

	rewriteCatalog bool      // store the next catalog even if it is unchanged
	scrubbed       time.Time // when the last scrub chose its files
	rereadBudget   float64   // bytes of unchanged files that the next scrub may read

	holds   []archive.Hold // the holds at the time when the expired files were marked
	retries map[task]*backoff
	refused map[string]backoff // by the names of the files that the target has refused to delete
}

// maintain runs maintenance passes, and the job of `muster backup verify`, until ctx ends.
func (u *uploader) maintain(ctx context.Context) {
	m := &maintainer{uploader: u, retries: map[task]*backoff{}}
	for last := u.current(); ctx.Err() == nil; {
		st := u.current()
		switch {
		case st.Epoch != u.epoch:
		case st.VerifyJob.pending() && st.endsGap(st.Verified) && !st.FullDue && st.Uploaded == nil:
			m.verifyOnRequest(ctx, st)
			m.next = time.Now()
		case !time.Now().Before(m.next) || st.affectsFilesSince(last):
			m.pass(ctx)
		}
		last = st
		u.awaitChange(ctx, st, time.Until(m.next))
	}
}

// affectsFilesSince compares st with an earlier state, and reports whether the backup files must be checked right away.
// They must if a new full backup was verified, the named restore points changed, a damage report was closed, or the
// clock jumped. A jump must be recorded in the catalog, and can make new file names sort before known ones.
func (st *state) affectsFilesSince(last *state) bool {
	return st.Verified != nil && (last.Verified == nil || st.Verified.Name != last.Verified.Name) ||
		!slices.EqualFunc(st.allHolds(), last.allHolds(), sameHold) || len(st.openDamage()) < len(last.openDamage()) ||
		!st.Jumps.Equal(last.Jumps) || st.Shipped != nil && last.Shipped != nil && st.Shipped.Time.Before(last.Shipped.Time)
}

func (m *maintainer) pass(ctx context.Context) {
	m.next = time.Now().Add(m.interval())
	if m.step(ctx, taskScrub, func(ctx context.Context) error { return m.scrub(ctx, false) }) != nil {
		return // the target is down, or the cluster has no quorum
	}
	if errors.Is(m.checkDisks(ctx), errReplaced) { // members may have joined or moved
		return
	}
	mayExpire, expireErr := m.markExpired(ctx)
	_ = m.step(ctx, taskMerge, m.merge)
	// Store the catalog first, so that readers know which files will be deleted. Delete them even if that fails,
	// because the target may be full.
	m.updateCatalog(ctx)
	earlier := m.expireEarlier(ctx, mayExpire)
	_ = m.step(ctx, taskExpire, func(ctx context.Context) error {
		return cmp.Or(m.deleteDue(ctx, append(m.dueDeletions(mayExpire), earlier...)), expireErr)
	})
	m.updateCatalog(ctx)
}

// step runs one task of the periodic backup maintenance, unless it has failed only a short time ago. After a failure,
// the next maintenance pass starts sooner.
func (m *maintainer) step(ctx context.Context, t task, do func(context.Context) error) error {
	retry := cmp.Or(m.retries[t], new(backoff))
	m.retries[t] = retry
	err := errPaused
	if retry.over() {
		err = m.attempt(ctx, t, retry, do)
	}
	if err != nil {
		m.passWithin(time.Until(retry.until))
	}
	return err
}

var errPaused = errors.New("the step waits for its next attempt")

// passWithin schedules the next maintenance pass to start within d.
func (m *maintainer) passWithin(d time.Duration) {
	if at := time.Now().Add(d); at.Before(m.next) {
		m.next = at
	}
}

// These bound the time between two maintenance passes, for backups with up to 1000 files. With more files, passes are
// rarer, because each pass lists all files, and S3 charges for listings.
const (
	minPassInterval = 15 * time.Second
	maxPassInterval = 3 * time.Minute
)

// interval returns the time between maintenance passes. It grows with the number of backup files, because listing them
// costs one S3 request per 1000 files.
func (m *maintainer) interval() time.Duration {
	d := minPassInterval
	if !m.policy.IsDirectory() && m.current().openDamage() == nil && len(m.current().LostHolds) == 0 {
		d = min(max(18*cmp.Or(m.policy.maxLoss, maxPassInterval), d), maxPassInterval) // about 36 new files
	}
	if m.files != nil {
		d *= time.Duration(1 + (len(m.files.Fulls)+len(m.files.Changes))/1000)
	}
	return min(d, m.policy.every)
}

const (
	// stepTime limits one step of the backup maintenance. The remaining files are left to the next pass.
	stepTime = 30 * time.Second
	// parallelFiles is the number of backup files that are read or deleted concurrently.
	parallelFiles = 8
)

// forEach calls do concurrently for each index in [0, n), and stops at the first error. If limited is set, it also
// stops after stepTime, and schedules the next maintenance pass immediately.
func (m *maintainer) forEach(ctx context.Context, n int, limited bool, do func(context.Context, int) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(parallelFiles)
	for i, began := 0, time.Now(); i < n && running.Err() == nil; i++ {
		if limited && time.Since(began) >= stepTime {
			m.passWithin(0)
			break
		}
		group.Go(func() error { return do(running, i) })
	}
	return cmp.Or(group.Wait(), ctx.Err())
}
