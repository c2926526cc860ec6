package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// verifyUploaded verifies f, the full backup that was uploaded last. If it is damaged, another one is due.
func (u *uploader) verifyUploaded(ctx context.Context, f full) error {
	began := time.Now()
	var file archive.File
	var found bool
	err := u.allowingLag(ctx, func() (_ bool, err error) {
		file, found, err = archive.FindFull(ctx, u.target, f.Name)
		return found, err
	})
	if err != nil {
		return err
	}
	f.Tag = file.Tag
	if found {
		f.Checked, err = u.verifyFull(ctx, &f, file)
	} else {
		err = fmt.Errorf("%w: %s is missing after its upload", archive.ErrDamaged, f.Name)
	}
	if archive.FailedFile(err) != "" && !errors.Is(err, archive.ErrDamaged) && u.current().hasFailed(taskVerify) {
		if health, cause := archive.CheckHealth(ctx, u.target, u.series, file); health.Bad() || health == archive.Archived {
			err = fmt.Errorf("%w: %w", archive.ErrDamaged, cause) // another backup may be readable
		}
	}
	if errors.Is(err, archive.ErrDamaged) {
		return errors.Join(err, u.recordDamage(ctx, file, err))
	}
	if err != nil {
		return err
	}
	f.Took += time.Since(began)
	u.Log.Info("took and verified a full backup", "file", f.Name, "revision", f.Revision, "bytes", f.Bytes, "took", f.Took)
	return u.recordVerified(ctx, f)
}

// recordDamage reports a damaged file in the backup record.
func (u *uploader) recordDamage(ctx context.Context, file archive.File, cause error) error {
	return u.update(ctx, func(e *edit) {
		e.addDamage(damage{Name: file.Name, Tag: file.Tag, Text: errorText(cause), Found: u.Clock.Now()})
	})
}

// recordVerified makes f the newest verified full backup.
func (u *uploader) recordVerified(ctx context.Context, f full) error {
	shipped := u.policy.maxLoss == 0 || u.awaitEarlierChanges(ctx, f)
	return u.update(ctx, func(e *edit) {
		done := e.NowJob.Done
		e.setVerified(f)
		if !shipped && e.NowJob.Done > done {
			e.NowJob.Result += "; earlier changes still wait for the target, so their moments can't be restored yet"
		}
	})
}

// backlogTimeout is how long `muster backup now` waits for each upload of the pending changes that precede its full
// backup.
const backlogTimeout = 30 * time.Second

// awaitEarlierChanges waits for the upload of the changes that precede the full backup f, and reports whether it
// completed. Without them, the moments just before f can't be restored. If an operator requested f, the wait continues
// while the upload makes progress, because the operator may be about to wipe the disks. The [shipper] reports upload
// errors.
func (u *uploader) awaitEarlierChanges(ctx context.Context, f full) bool {
	start, advanced := u.journal.State().Start, time.Now()
	for st := u.current(); f.Job > st.NowJob.Done && u.journal.State().Start.Seq < f.Position.Seq; st = u.current() {
		u.work.begin("shipping the pending changes")
		if left := backlogTimeout - time.Since(advanced); left <= 0 || !u.awaitChange(ctx, st, left) {
			break
		}
		if next := u.journal.State().Start; next != start {
			start, advanced = next, time.Now()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, u.policy.maxLoss)
	defer cancel()
	return u.awaitShipped(ctx, f.Position) == nil || u.journal.State().Start.Seq >= f.Position.Seq
}

// setVerified marks the full backup f as verified, and completes the pending backup requests that f satisfies.
func (e *edit) setVerified(f full) {
	// If nothing was written since backup f was taken, a new backup would be the same, so f satisfies later requests
	// too.
	if e.journal.End == f.Position && !e.FullDue {
		f.Job = e.NowJob.Requested
	}
	e.Uploaded, e.Verified = nil, &f
	e.NowJob.end(f.Job, f.describe(), nil)
}

// verifyFull restores a full backup if this member can, and otherwise verifies only its checksum. It returns a
// description of what was checked.
func (u *uploader) verifyFull(ctx context.Context, f *full, file archive.File) (checked string, err error) {
	hash := "the hash of " + f.Member
	if f.Agreed != "" {
		hash += " and " + f.Agreed
	}
	obstacle := "the members can't decrypt it"
	if !f.Summary.Encrypted {
		only := &archive.Series{Name: u.series, Fulls: []archive.File{file}}
		_, err := u.restoreAndCompare(ctx, &u.work, only, f.Position, f.Summary.Hash)
		if !errors.Is(err, syscall.ENOSPC) {
			return "read back, restored and compared with " + hash, err
		}
		obstacle = "the disk of " + u.self.Name + " has too little free space"
	}
	const text = "written from data with %s, read back and compared with its checksum; not restored, because %s"
	return fmt.Sprintf(text, hash, obstacle), u.checkFull(ctx, f, file)
}

// checkFull reads the file of a full backup, and compares it with its checksum.
func (u *uploader) checkFull(ctx context.Context, f *full, file archive.File) error {
	u.work.begin("reading a full backup back")
	summary, err := archive.Check(ctx, u.target, file)
	if err == nil && summary != f.Summary {
		err = fmt.Errorf("%w: %s is not the file that was uploaded", archive.ErrDamaged, file.Name)
	}
	return err
}

// restoreAndCompare restores the backups into a scratch directory, up to the given journal position, and checks that
// the restored store's hash equals want.
func (u *uploader) restoreAndCompare(
	ctx context.Context, work *activity, s *archive.Series, at journal.Position, want uint32,
) (archive.Verified, error) {
	scratch, err := u.Store.MkdirTemp()
	if err != nil {
		return archive.Verified{}, err
	}
	defer func() { _ = u.Files().RemoveAll(scratch) }() // if this fails, the member removes scratch when it next starts
	opt := archive.ReadOptions{Progress: work.begin("restoring a backup to verify it"), Unencrypted: true}
	var v archive.Verified
	err = u.whileSpaceLasts(fsys.NewContext(ctx, u.Files()), func(ctx context.Context) (err error) {
		v, err = archive.Verify(ctx, u.target, s, archive.Moment{Seq: at.Seq}, scratch, opt)
		return err
	})
	if err == nil && (v.Position != at || v.Hash.Sum != want) {
		err = fmt.Errorf("%w: revision %d has the hash %08x when it is restored, but %08x in the cluster",
			archive.ErrDamaged, v.Revision, v.Hash.Sum, want)
	}
	return v, err
}

// verifyOnRequest verifies the backups once for all pending requests of `muster backup verify` in st.
func (m *maintainer) verifyOnRequest(ctx context.Context, st *state) {
	defer m.jobWork.Store(nil)
	var result string
	m.rewriteCatalog = true // the stored catalog may be damaged
	err := m.scrub(ctx, true)
	if err == nil {
		err = m.storeSafeguards(ctx)
	}
	scrubbed := err == nil
	if scrubbed {
		_, err = m.checkMembers(ctx, m.Node.Status().Members)
	}
	if err == nil {
		result, err = m.verifyNewest(ctx, st.Verified)
	}
	if err == nil {
		var earlier string
		earlier, err = m.verifyEarlier(ctx)
		result = m.describeScrub() + earlier + " " + result
	}
	// This verification may have delayed a full backup until it is overdue. Wait for that backup before reporting the
	// result, because `muster backup verify` fails while a backup is overdue.
	for last := m.current(); err == nil && ctx.Err() == nil; {
		st := m.current()
		if !st.fullIsLate(m.Clock.Now()) || len(st.Failures) > 0 || st.affectsFilesSince(last) {
			break
		}
		m.awaitChange(ctx, st, clockCheckInterval)
	}
	if ctx.Err() != nil || errors.Is(err, errReplaced) {
		return // the next uploader runs the job
	}
	_ = m.update(ctx, func(e *edit) { // if this fails, the job is run again
		if errors.Is(err, archive.ErrDamaged) && e.openDamage() == nil {
			e.addDamage(damage{Text: errorText(err), Found: m.Clock.Now()})
		}
		// Use the first unresolved damage report as the job's error. But if the target was unreadable, keep the read
		// error, because the reports may be out of date.
		if open := e.openDamage(); len(open) > 0 && (scrubbed || errors.Is(err, archive.ErrDamaged)) {
			err = errors.New(open[0].Text)
		} else if err == nil && len(e.LostHolds) > 0 {
			err = fmt.Errorf("files of the hold %s are missing or damaged", e.LostHolds[0])
		}
		e.VerifyJob.end(st.VerifyJob.Requested, result, err)
	})
}

// describeScrub summarizes the result of checking all backup files for damage.
func (m *maintainer) describeScrub() string {
	count := map[archive.Health]int{}
	for f := range m.files.All {
		count[f.Health]++
	}
	text := fmt.Sprintf("%s has read every file back (%d in all, without empty files and the parts of merged files) and compared it with its checksum.",
		m.self.Name, count[archive.Intact]+count[archive.Damaged])
	if n := count[archive.Archived] + count[archive.Unreadable]; n > 0 {
		text = fmt.Sprintf("%s has compared %s with their checksums; %d more are archived or unreadable, and were not checked.",
			m.self.Name, units.Count(count[archive.Intact]+count[archive.Damaged], "file"), n)
	}
	if gaps := archive.Gaps(m.files.Usable().Windows()); len(gaps) > 0 {
		text += fmt.Sprintf(" The backups have %s, which `muster backup list` shows.", units.Count(len(gaps), "gap"))
	}
	return text
}

// verifyNewest restores the cluster's current state from the target, and returns what was checked.
func (u *uploader) verifyNewest(ctx context.Context, newest *full) (string, error) {
	if len(u.policy.Recipients) > 0 || newest.Summary.Encrypted {
		return "Nothing was restored on the members, because they can't decrypt backups.", nil
	}
	at, hash := newest.Position, newest.Summary.Hash
	if u.policy.maxLoss > 0 {
		var err error
		if at, hash, err = u.hashAndShip(ctx); err != nil {
			return "", err
		}
	}
	var series *archive.Series
	err := u.allowingLag(ctx, func() (_ bool, err error) {
		series, err = archive.ListSeries(ctx, u.target, u.series, u.catalog.current())
		return err == nil && (at == newest.Position || lastReached(series, newest.Position.Seq) >= at.Seq), err
	})
	if err != nil {
		return "", err
	}
	v, err := u.restoreAndCompare(ctx, &u.jobWork, series.Usable().Without(u.current().isDamaged), at, hash)
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return "", fmt.Errorf("%s has no room to restore a backup; `muster backup verify --from TARGET` does that elsewhere: %w", u.self.Name, err)
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%w: %w", archive.ErrDamaged, err)
	}
	return fmt.Sprintf("The member has restored revision %d (keys: %d) from a full backup and its changes (files: %d), and found the cluster's hash.",
		v.Revision, v.Keys, v.Changes), err
}

// hashAndShip returns the store's current hash and its position in the journal of changes. It returns only after all
// changes up to that position have been uploaded to the backup target.
func (u *uploader) hashAndShip(ctx context.Context) (at journal.Position, hash uint32, err error) {
	if err := u.readIndex(ctx); err != nil {
		return at, 0, err
	}
	err = u.view(ctx, u.journal.ViewForScan, func(ctx context.Context, v journal.View, _ *backupRecord) (err error) {
		at = v.Journal().End
		u.requestShipping()
		hash, err = v.Versions(ctx, func(etcdsnap.Change) error { return nil }, u.jobWork.begin("computing the cluster's hash"))
		return err
	})
	if err != nil {
		return at, 0, err
	}
	u.jobWork.begin("shipping the pending changes")
	return at, hash, u.awaitShipped(ctx, at)
}
