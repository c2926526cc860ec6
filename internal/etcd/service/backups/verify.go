package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/etcdsnap"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// verifyUploaded verifies f, the full backup that was uploaded last. If it is damaged, another one is due.
func (u *uploader) verifyUploaded(ctx context.Context, f full) error {
	began := time.Now()
	isUploaded := func(listed archive.File) bool { return listed.Name == f.Name }
	series, err := u.listExpecting(ctx, func(s *archive.Series) bool { return slices.ContainsFunc(s.Fulls, isUploaded) })
	if err != nil {
		return err
	}
	var file archive.File
	if i := slices.IndexFunc(series.Fulls, isUploaded); i >= 0 {
		file = series.Fulls[i]
		f.Checked, err = u.verifyFull(ctx, &f, file)
	} else {
		file.Name, err = f.Name, fmt.Errorf("%w: %s is missing after its upload", archive.ErrDamaged, f.Name)
	}
	if errors.Is(err, archive.ErrDamaged) {
		return errors.Join(err, u.update(ctx, func(e *edit) {
			e.addDamage(damage{Name: file.Name, Tag: file.Tag, Text: errorText(err), Found: u.Clock.Now()})
		}))
	}
	if err != nil {
		return err
	}
	u.files[file.Name] = &knownFile{File: file, read: time.Now()}
	f.Took += time.Since(began)
	if u.policy.maxLoss > 0 { // the target shows a gap before the backup until the changes up to it are shipped
		shipping, cancel := context.WithTimeout(ctx, u.policy.maxLoss)
		defer cancel()
		_ = u.awaitShipped(shipping, f.Position) // the shipper reports its own failures
	}
	u.Log.Info("took and verified a full backup", "file", f.Name, "revision", f.Revision, "bytes", f.Bytes, "took", f.Took)
	return u.update(ctx, func(e *edit) { e.setVerified(f) })
}

// setVerified records that the full backup f is verified, and ends the requests that f fulfills.
func (e *edit) setVerified(f full) {
	// A request for a backup must cover all earlier writes, and those are in the journal. If the journal has not
	// grown since f was taken, f therefore fulfills the later requests too.
	if e.journal.End == f.Position && !e.FullDue {
		f.Job = e.NowJob.Requested
	}
	e.Uploaded, e.Verified = nil, &f
	e.NowJob.end(f.Job, fmt.Sprintf("%s has backed up revision %d: %s", f.Member, f.Revision, f.Checked), nil)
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
		_, err := u.restoreAndCompare(ctx, only, f.Position, f.Summary.Hash)
		if !errors.Is(err, syscall.ENOSPC) {
			return "read back, restored and compared with " + hash, err
		}
		obstacle = "the disk of " + u.self.Name + " has too little free space"
	}
	u.beginWork("reading a full backup back")
	summary, err := archive.Check(ctx, u.target, file)
	if err == nil && summary != f.Summary {
		err = fmt.Errorf("%w: %s is not the file that was uploaded", archive.ErrDamaged, file.Name)
	}
	const text = "written from data with %s, read back and compared with its checksum; not restored, because %s"
	return fmt.Sprintf(text, hash, obstacle), err
}

// restoreAndCompare restores the state at a position in a scratch directory, and compares its hash with want.
func (u *uploader) restoreAndCompare(ctx context.Context, s *archive.Series, at journal.Position, want uint32) (archive.Verified, error) {
	scratch, err := u.Store.MkdirTemp()
	if err != nil {
		return archive.Verified{}, err
	}
	defer func() { _ = u.Files().RemoveAll(scratch) }() // if this fails, the member removes scratch when it next starts
	opt := archive.ReadOptions{Progress: u.beginWork("restoring a backup to verify it")}
	v, err := archive.Verify(fsys.NewContext(ctx, u.Files()), u.target, s, archive.Moment{Seq: at.Seq}, scratch, opt)
	if err == nil && (v.Position != at || v.Hash.Sum != want) {
		err = fmt.Errorf("%w: revision %d has the hash %08x when it is restored, but %08x in the cluster",
			archive.ErrDamaged, v.Revision, v.Hash.Sum, want)
	}
	return v, err
}

// verifyOnRequest runs the job of `muster backup verify` for all requests in st.
//
// No full backup is taken meanwhile, and the command fails if one is overdue. So a successful job calls takeDelayed
// before it ends.
func (u *uploader) verifyOnRequest(ctx context.Context, st *state, takeDelayed func()) {
	var result string
	_, err := u.scrub(ctx, true)
	scrubbed := err == nil
	if scrubbed {
		result, err = u.verifyNewest(ctx, st.Verified)
		result = fmt.Sprintf("%s has read every file back (%d in all) and compared it with its checksum. %s",
			u.self.Name, len(u.files), result)
	}
	if err == nil && u.current().openDamage() == nil {
		takeDelayed()
	}
	if ctx.Err() != nil || errors.Is(err, errReplaced) {
		return // the next uploader runs the job
	}
	_ = u.update(ctx, func(e *edit) { // if this fails, the job is run again
		if errors.Is(err, archive.ErrDamaged) && e.openDamage() == nil {
			e.addDamage(damage{Text: errorText(err), Found: u.Clock.Now()})
		}
		// The job fails with the first report of damage. If the target could not be read, it fails with that error
		// instead, because the reports may be out of date.
		if open := e.openDamage(); len(open) > 0 && (scrubbed || errors.Is(err, archive.ErrDamaged)) {
			err = errors.New(open[0].Text)
		}
		e.VerifyJob.end(st.VerifyJob.Requested, result, err)
	})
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
	series, err := u.listExpecting(ctx, func(s *archive.Series) bool {
		return at == newest.Position || lastReached(s, newest.Position.Seq) >= at.Seq
	})
	if err != nil {
		return "", err
	}
	v, err := u.restoreAndCompare(ctx, series.Without(u.isDamaged), at, hash)
	switch {
	case errors.Is(err, syscall.ENOSPC):
		return "", fmt.Errorf("%s has no room to restore a backup; `muster backup verify --from TARGET` does that elsewhere: %w", u.self.Name, err)
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%w: %w", archive.ErrDamaged, err)
	}
	return fmt.Sprintf("It has restored revision %d (keys: %d) from a full backup and its changes (files: %d), and found the cluster's hash.",
		v.Revision, v.Keys, v.Changes), err
}

// hashAndShip returns the current position and hash of the store, once that position is on the target.
func (u *uploader) hashAndShip(ctx context.Context) (at journal.Position, hash uint32, err error) {
	if err := u.readIndex(ctx); err != nil {
		return at, 0, err
	}
	err = u.view(ctx, u.journal.ViewForScan, func(ctx context.Context, v journal.View, _ *record) (err error) {
		at = v.Journal().End
		u.shipNow.Store(true)
		hash, err = v.Versions(ctx, func(etcdsnap.Change) error { return nil }, u.beginWork("computing the cluster's hash"))
		return err
	})
	if err != nil {
		return at, 0, err
	}
	u.beginWork("shipping the pending changes")
	return at, hash, u.awaitShipped(ctx, at)
}
