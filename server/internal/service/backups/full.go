package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// takeFull uploads a full backup, unless the store has not changed since the last one.
func (u *uploader) takeFull(ctx context.Context) error {
	now := u.Clock.Now()
	if err := u.readIndex(ctx); err != nil {
		return err
	}
	_ = u.target.Clean(ctx, u.series, leftoverAge) // interrupted uploads may fill the target
	if err := u.storeSafeguards(ctx); err != nil { // no backup counts without them
		return err
	}
	st := u.current()
	file, reusable := u.findCurrentFull(ctx, st, now)
	if reusable && st.NowJob.pending() { // otherwise a later scrub verifies the file
		err := u.checkFull(ctx, st.Verified, file)
		if reusable = err == nil; errors.Is(err, archive.ErrDamaged) {
			u.Log.Error("a backup on the target is damaged or missing", "err", err)
			_ = u.recordDamage(ctx, file, err) // if this fails, the scrub finds the damage again
		}
	}
	if reusable {
		u.requestShipping()
		same := *st.Verified
		same.Time, same.Job = now, st.NowJob.Requested
		same.Checked = unchangedNote + strings.TrimPrefix(same.Checked, unchangedNote)
		return u.recordVerified(ctx, same)
	}
	known := u.current().Damage
	var taken full
	err := u.view(ctx, u.journal.ViewForScan, func(ctx context.Context, v journal.View, r *backupRecord) (err error) {
		u.requestShipping()
		taken, _, err = u.writeFull(ctx, v, u.Clock.Now())
		taken.Job = r.NowJob.Requested
		return err
	})
	if err != nil {
		return err
	}
	return u.update(ctx, func(e *edit) {
		// If new damage was found meanwhile, leave FullDue set: the damaged file may be newer than this backup.
		same := slices.EqualFunc(e.Damage, known, func(a, b damage) bool { return a.Text == b.Text })
		e.Uploaded, e.FullDue = &taken, e.FullDue && !same
	})
}

const unchangedNote = "the data is unchanged, so the last full backup is reused; it was "

// findCurrentFull returns the last verified full backup if it can be reused instead of taking a new one. That requires
// that neither the store nor the backup file has changed since.
//
// The backup must also be younger than the first period of the retention policy, such as 24h in "24h,7d". Even an idle
// cluster needs a new backup now and then: older backups expire only when a new one is verified, and a bucket's
// lifecycle rule may delete files by their age.
func (u *uploader) findCurrentFull(ctx context.Context, st *state, now time.Time) (archive.File, bool) {
	last := st.Verified
	if last == nil || last.Position != u.journal.State().End || st.FullDue || st.Uploaded != nil || st.hasFailed(taskVerify) {
		return archive.File{}, false
	}
	file, found, _ := archive.FindFull(ctx, u.target, last.Name) // if the target is down, the upload will report that
	age := now.Sub(file.Time)
	return file, found && file.Tag == last.Tag && file.Size == last.Bytes && age >= 0 && age < u.policy.keep.Window
}

// writeFull uploads a full backup of v, the cluster's state at the given time. It checks the backup's hash against
// those of the other members; if that check fails, it returns an error and leaves no file.
func (u *uploader) writeFull(ctx context.Context, v journal.View, at time.Time) (taken full, file archive.File, err error) {
	began := time.Now()
	st, err := v.State()
	if err != nil {
		return taken, file, err
	}
	// Ask the other members for their hashes before the upload, because a compaction would change them.
	members, keys := u.Node.Status(), kv.KeysHash{Revision: st.Revision, Compacted: st.Compacted}
	survey := compare.StartSurvey(ctx, members, maintenance.KeysAt(u.Node, keys))
	defer survey.Close()
	file, taken.Summary, err = archive.WriteFull(ctx, u.target, v, archive.FullOptions{
		WriteOptions: u.writeOptions(), Time: at, SizeHint: u.Store.Used(),
		Progress: u.work.begin("uploading a full backup"),
		Confirm: func(s archive.Summary) (err error) {
			verdict := survey.Finish(uint64(s.Hash), max(time.Since(began), u.RequestTimeout))
			taken.Agreed, err = agreedBy(members, verdict, st.Revision)
			return err
		},
	})
	taken.Full = Full{Name: file.Name, Time: file.Time, Revision: file.Revision, Bytes: file.Size, Member: u.self.Name}
	taken.Position, taken.Took = file.To, time.Since(began)
	return taken, file, err
}

func (f *Full) describe() string {
	return fmt.Sprintf("%s has backed up revision %d: %s", f.Member, f.Revision, f.Checked)
}

// agreedBy returns the name of another member with the same data hash. If the hashes disagree and this member is not in
// the majority, it returns an error. If no other member responded, it returns "" and nil: backups matter most when the
// other members are down.
func agreedBy(members *cluster.Status, v compare.Verdict, revision int64) (string, error) {
	otherNames := func(ids []cluster.NodeID) (names []string) {
		for _, id := range ids {
			if m, _ := members.Member(id); id != members.Self.ID {
				names = append(names, m.Name)
			}
		}
		return names
	}
	agreeing := otherNames(v.Agreeing())
	switch {
	case v.Undecided():
		return "", fmt.Errorf("the keys at revision %d differ from those of %s, and no majority shows which are right",
			revision, strings.Join(otherNames(v.Compared), " or "))
	case slices.Contains(v.Wrong, members.Self.ID):
		return "", fmt.Errorf("the keys at revision %d differ from those of %s", revision, strings.Join(agreeing, " and "))
	}
	return cmp.Or(agreeing...), nil
}
