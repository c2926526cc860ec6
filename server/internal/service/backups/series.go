package backups

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// open opens the backup target, and checks that this cluster can continue its existing backups there.
func (u *uploader) open(ctx context.Context) (err error) {
	if err := u.readIndex(ctx); err != nil { // a restarted member may have been replaced long ago
		return err
	}
	st := u.current()
	if st.Epoch != u.epoch {
		return errReplaced
	}
	if err := st.Settings.CheckKeys(); err != nil {
		return err
	}
	if st.Previous != "" {
		return u.checkPrevious(ctx, st)
	}
	if st.Disks[u.self.ID] != u.ownDisk() {
		if err := u.checkDisks(ctx); err != nil {
			return err
		}
	}
	opt := target.Options{Create: st.mayCreate(u.self.ID), Folder: u.series, DataDir: u.DataDir, OnStall: u.onStall(ctx)}
	if u.target, err = u.openTarget(ctx, u.policy.Config, opt); err != nil {
		return err
	}
	series, err := archive.ReadSeries(ctx, u.target, u.series)
	if err == nil {
		err = u.guardPlain(ctx, st, series)
	}
	if err == nil {
		u.catalog = newCatalog(series, st.Uptime)
		err = u.checkSeries(ctx, series)
	}
	if err != nil {
		u.target.Close()
		return err
	}
	// Record the earlier series now, for commands that run before the first backup. Maintenance retries a failure.
	_ = u.changeEarlier(ctx, func([]archive.Earlier) error { return nil })
	return nil
}

// checkSeries checks the marker file of the backup series s, and verifies that this cluster wrote the series. If
// another copy of the cluster has written to it, checkSeries starts a new series and returns errReplaced.
// It also returns errReplaced if this member sees the wrong folder, and another one takes over.
func (u *uploader) checkSeries(ctx context.Context, s *archive.Series) error {
	marker, err := archive.Mark(ctx, u.target, u.series)
	if err == nil {
		err = u.checkWriters(ctx, s, marker)
	}
	if err != nil {
		return err
	}
	var probes []probe
	if st := u.current(); marker != st.Marker || !u.isOpen() && !st.prefers(marker) {
		probes = u.probeMembers(ctx, u.Node.Status().Members, marker)
	}
	err = u.update(ctx, func(e *edit) {
		first := e.Marker == ""
		if !u.recordFolder(e, marker, probes) {
			return
		}
		if first {
			e.adoptHolds(s)
		}
		if !u.isOpen() { // report lost holds at once, because the first scrub may take long
			e.checkHolds(s, e.Holds)
		}
		e.addWriter(u.catalog.writer, s.Catalogs)
	})
	if err != nil {
		return err
	} else if u.current().Epoch != u.epoch {
		return errReplaced
	}
	return u.writeOrigin(ctx, false)
}

// allowingLag runs a listing of backup files, and retries it once after a pause if it is incomplete. Listings can lag
// behind writes, for example on a network file system.
func (u *uploader) allowingLag(ctx context.Context, list func() (complete bool, err error)) error {
	if complete, err := list(); complete || err != nil {
		return err
	}
	if err := wait.Sleep(ctx, min(maxListingLag, u.policy.every, cmp.Or(u.policy.maxLoss, maxListingLag))); err != nil {
		return err
	}
	_, err := list()
	return err
}

// maxListingLag is how long a new file may be absent from a listing before it counts as missing.
const maxListingLag = 5 * time.Second
