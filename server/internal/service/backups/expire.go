package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// leftoverAge is the age at which the partial files of an interrupted upload are deleted. It is long enough that the
// previous uploader can't still be writing them.
const leftoverAge = 10 * time.Minute

// markExpired applies the retention policy: it marks unneeded backup files for deletion after a grace period, and
// unmarks files that are needed again. It reports whether the marks are now up to date. It does nothing unless the
// newest verified full backup is intact, so a failed backup never causes a deletion.
func (m *maintainer) markExpired(ctx context.Context) (current bool, err error) {
	st := m.current()
	m.holds = st.allHolds()
	isVerified := func(f archive.File) bool { return f.Name == st.Verified.Name && f.Health == archive.Intact }
	if st.Verified == nil || !slices.ContainsFunc(m.files.Fulls, isVerified) {
		return false, nil
	}
	unwanted := namesOf(m.unwanted(st))
	if len(unwanted) > 0 {
		if passed, err := m.hasPassed(ctx, st.Verified.Time); !passed {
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

// unwanted returns the backup files that neither the retention policy nor a named restore point (a hold) needs.
func (m *maintainer) unwanted(st *state) []archive.File {
	if st.Verified == nil {
		return nil
	}
	return m.files.Unwanted(m.policy.keep, st.Verified.Name, st.Holds)
}

// markOnlyFull flags the full backups whose incremental backups have expired and are about to be deleted. The flag
// keeps readers from reporting the deleted files as lost.
func (m *maintainer) markOnlyFull() {
	var through uint64
	for _, f := range m.files.Changes {
		if f.Expired > 0 && m.catalog.uptime() >= f.Expired+m.policy.grace {
			through = max(through, f.To.Seq)
		}
	}
	m.files.MarkOnlyFull(through)
}

// hasPassed reports whether a backup's timestamp is in the past. Retention is measured back from that timestamp, so a
// backup dated far in the future would expire all older ones. If the members' clocks disagree, the slower one counts.
// hasPassed returns an error if no other member has confirmed the time, or if the operator must correct a clock.
func (s *backups) hasPassed(ctx context.Context, taken time.Time) (bool, error) {
	const margin = 10 * time.Minute
	t, members := s.Node.ClusterTime(ctx), s.Node.Status()
	isOtherVoter := func(m cluster.MemberStatus) bool { return m.Role == cluster.Voter && m.ID != members.Self.ID }
	passed := taken.Sub(t.Now.Add(-t.Dissent.Abs())) <= margin
	switch {
	case t.Confirmed || !slices.ContainsFunc(members.Members, isOtherVoter):
		return passed, nil
	case t.Dissent == 0:
		return false, errors.New("no other member has confirmed the time")
	case !passed:
		return false, fmt.Errorf("a clock is wrong: the members' clocks differ by %v", t.Dissent.Abs().Round(time.Minute))
	}
	return true, nil
}
