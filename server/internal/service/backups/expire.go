package backups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/archive"
)

// leftoverAge is the age at which the remains of an interrupted upload are deleted. It is long enough that
// the previous uploader can't still be writing them.
const leftoverAge = 10 * time.Minute

// markExpired marks the backup files that the retention policy no longer needs, so that they are deleted after a grace
// period, and unmarks those that it needs again. It reports whether it has brought the marks up to date. It does
// nothing while the newest verified full backup is damaged, so a failed backup never causes a deletion.
func (m *maintainer) markExpired(ctx context.Context) (current bool, err error) {
	st := m.current()
	m.holds = st.Holds
	isVerified := func(f archive.File) bool { return f.Name == st.Verified.Name && f.Health == archive.Intact }
	if st.Verified == nil || !slices.ContainsFunc(m.files.Fulls, isVerified) {
		return false, nil
	}
	unwanted := namesOf(m.unwanted(st))
	if len(unwanted) > 0 {
		if st.Verified.Time.Sub(m.Clock.Now()) > maxClockLead && m.isOnlyMember() {
			return false, nil // the clock was wrong
		}
		if err := m.checkClocks(ctx, st.Verified.Time); err != nil {
			return false, err
		}
	}
	now, redundant := m.catalog.uptime(), m.files.Redundant()
	var expired, fulls, kept int
	for f := range m.files.All {
		switch {
		case unwanted[f.Name] && f.Expired == 0:
			f.Expired = now
			expired++
			if f.Full {
				fulls++
			}
		case !unwanted[f.Name] && f.Expired > 0 && !redundant[f.Name]:
			f.Expired, f.Locked = 0, false
			kept++
			if f.Health.Bad() { // the scrub has not reported the damage while the file was expired
				f.Health = archive.Unchecked
			}
		}
	}
	if expired > 0 {
		m.Log.Info("backups have expired, and will be deleted after the grace period",
			"files", expired, "full_backups", fulls, "keep", m.policy.Keep, "grace", m.policy.grace)
	}
	if kept > 0 {
		m.Log.Info("expired backups are kept again", "files", kept, "keep", m.policy.Keep)
	}
	m.markOnlyFull()
	return true, nil
}

func (u *uploader) isOnlyMember() bool { return len(u.Node.Status().Members) == 1 }

// unwanted returns the backup files that neither the retention policy nor a named restore point (a hold) needs.
func (m *maintainer) unwanted(st *state) []archive.File {
	if st.Verified == nil {
		return nil
	}
	return m.files.Unwanted(m.policy.keep, st.Verified.Name, st.Holds)
}

// markOnlyFull marks the full backups after which expired changes are about to be deleted, so that readers don't
// take the missing changes for a gap.
func (m *maintainer) markOnlyFull() {
	var through uint64
	for _, f := range m.files.Changes {
		if f.Expired > 0 && m.catalog.uptime() >= f.Expired+m.policy.grace {
			through = max(through, f.To.Seq)
		}
	}
	m.files.MarkOnlyFull(through)
}

// maxClockLead is how far the time of a backup may be ahead of all other members' clocks.
const maxClockLead = 10 * time.Minute

// checkClocks returns an error if the time of a backup is in the future for all other members that respond.
// Retention counts back from that time, so a clock that is far ahead would make all older backups expire.
func (u *uploader) checkClocks(ctx context.Context, taken time.Time) (err error) {
	members := u.Node.Status()
	for i, r := range u.askForClocks(ctx, members, u.ElectionTimeout) {
		switch {
		case r.At.IsZero():
		case taken.Sub(r.Wall) <= maxClockLead:
			return nil
		default:
			err = fmt.Errorf("a clock is wrong: the last backup is from %s, but %s says that it is %s",
				formatTime(taken), members.Members[i].Name, formatTime(r.Wall))
		}
	}
	return err
}
