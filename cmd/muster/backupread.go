package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/wait"
)

// relist lists the series again.
func (b *backupSource) relist(ctx context.Context) error {
	series, err := archive.ReadSeries(ctx, b.target, b.series.Name)
	if err == nil {
		b.series = series
	}
	return err
}

// newest returns the newest restore point, or the zero value if there is none.
func (b *backupSource) newest() archive.Point {
	if windows := b.series.Windows(); len(windows) > 0 {
		return windows[len(windows)-1].Last
	}
	return archive.Point{}
}

// shipped reports whether the target has the moment, or changes after it. A later full backup is not enough,
// because a full backup can reach the target before the changes that precede it.
func (b *backupSource) shipped() bool {
	at := b.moment
	if at.Time.IsZero() && at.Revision == 0 {
		return true
	}
	reaches := func(t time.Time, revision int64) bool { return !t.Before(at.Time) && revision >= at.Revision }
	contains := func(w archive.Window) bool {
		begun := !w.First.Time.After(at.Time) || w.First.Revision <= at.Revision
		return begun && reaches(w.Last.Time, w.Last.Revision)
	}
	return slices.ContainsFunc(b.series.Changes, func(f archive.File) bool { return reaches(f.Time, f.Revision) }) ||
		slices.ContainsFunc(b.series.Windows(), contains)
}

// shipmentMargin is how much longer than the maximum loss a command waits for a shipment.
const shipmentMargin = 20 * time.Second

// awaitMoment waits until the moment is on the target, if the cluster is about to ship it. Without a moment,
// it doesn't wait. A moment that doesn't arrive is no error here; reading it fails later, with the details.
func (b *backupSource) awaitMoment(ctx context.Context, s *session) error {
	if b.shipped() || time.Until(b.moment.Time) > time.Second {
		return nil
	}
	st, err := s.backupStatus(ctx)
	if err != nil || !st.On || st.Series != b.name {
		return err
	}
	maxLoss, err := archive.ParseDuration(st.Settings.MaxLoss)
	if err != nil { // changes are not shipped
		return nil
	}
	printf(b.app.err, "That moment is not on the target yet; waiting for the next shipment, at most %v.\n", maxLoss+shipmentMargin)
	pause := min(max(maxLoss/10, backupPollInterval), 5*time.Second)
	for deadline := time.Now().Add(maxLoss + shipmentMargin); !b.shipped() && time.Now().Before(deadline); {
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
		if err := b.relist(ctx); err != nil {
			return err
		}
	}
	return nil
}

// read calls restore, which reads the series. A running cluster may delete a listed file meanwhile, so read
// then lists the series again, and repeats the call.
func (b *backupSource) read(ctx context.Context, restore func(archive.ReadOptions) error) error {
	progress := b.app.newStepProgress()
	opt := archive.ReadOptions{Keys: b.keys, Progress: func(percent int) { progress("reading the backup: %d %%", percent) }}
	err := restore(opt)
	for attempt := 1; attempt < 3 && errors.Is(err, fs.ErrNotExist) && b.relist(ctx) == nil; attempt++ {
		err = restore(opt)
	}
	if errors.Is(err, archive.ErrNoKey) {
		return exit.WithHint(err, "Give the file with its private key: --identity FILE, or "+identityVariable+".")
	}
	if errors.Is(err, archive.ErrNoRestorePoint) {
		return exit.WithHint(err, b.hintForMissingMoment())
	}
	return err
}

// hintForMissingMoment says what to try if the series can't restore the moment.
func (b *backupSource) hintForMissingMoment() string {
	at, windows := b.moment, b.series.Windows()
	if len(windows) == 0 {
		return "This series has no full backup that can be restored."
	}
	first, last := windows[0].First, windows[len(windows)-1].Last
	tooEarly := !at.Time.IsZero() && at.Time.Before(first.Time) || at.Revision > 0 && at.Revision < first.Revision
	switch {
	case time.Until(at.Time) > time.Second:
		return "That time is in the future. Check its zone and date: a time without a date is today, unless you add 'yesterday'."
	case at.Time.After(last.Time) || at.Revision > last.Revision:
		return fmt.Sprintf("For the last restore point, use --at-revision %d.", last.Revision)
	case tooEarly && !b.direct():
		return "Only the cluster's current series was read, as the uploading member sees it. For the backups from before a restore or\n" +
			"`muster recover force-new`, or those in another member's directory, add --from TARGET."
	}
	return "To use a restore point that is named above, give its revision with --at-revision."
}

// inScratch calls use with a new directory below --temp-dir, and removes the directory.
func (b *backupSource) inScratch(use func(dir string) error) error {
	const hint = "--temp-dir names another place for temporary files."
	dir, err := os.MkdirTemp(b.tempDir, "muster-backup-")
	if err != nil {
		return exit.WithHint(err, hint)
	}
	err = use(dir)
	if err := os.RemoveAll(dir); err != nil {
		printf(b.app.err, "warning: a copy of the data is left in %s: %v\n", dir, err)
	}
	return err
}

// extract writes the keys with a prefix, as they were at the moment, to a new directory below scratch.
func (b *backupSource) extract(ctx context.Context, scratch string, prefix []byte) (dir string, point restorePoint, err error) {
	var x archive.Extracted
	err = b.read(ctx, func(opt archive.ReadOptions) (err error) {
		if dir, err = os.MkdirTemp(scratch, "store-"); err == nil {
			opt.Prefix = prefix
			x, err = archive.Extract(ctx, b.target, b.series, b.moment, dir, opt)
		}
		return err
	})
	return dir, b.restorePoint(x), err
}

// restorePoint describes the state that a command has read from the backups.
type restorePoint struct {
	archive.Extracted
	At time.Time `json:"at,omitzero"` // as --at was understood
}

// restorePoint adds the series and the requested time to x. It warns of damaged files, and of a state that
// may differ from that of the moment.
func (b *backupSource) restorePoint(x archive.Extracted) restorePoint {
	for _, damage := range x.Skipped {
		printf(b.app.err, "warning: %s; the state was restored from other files\n", damage)
	}
	if at := b.moment.Time; !at.IsZero() && x.Time.After(at) {
		printf(b.app.err, "warning: the backups don't cover %s exactly; this is a full backup from later in that second\n", withZones(at))
	}
	if x.Incomplete {
		printf(b.app.err, "warning: the changes after %s are not on the target; the keys are those of revision %d, "+
			"but later changes of leases, users and roles at that revision are missing, if there were any\n",
			withZones(x.Time.Local()), x.Revision)
	}
	x.Series = b.name
	return restorePoint{x, b.moment.Time}
}

func (p restorePoint) print(w io.Writer) {
	printField(w, "series", "%s", p.Series)
	if !p.At.IsZero() {
		printField(w, "time", "%s", withZones(p.At))
	}
	printField(w, "revision", "%d, the state of %s", p.Revision, withZones(p.Time.Local()))
}

// withZones returns a time in its own zone, and in UTC.
func withZones(t time.Time) string {
	const layout = "2006-01-02 15:04:05.999 MST"
	if _, offset := t.Zone(); offset == 0 {
		return t.UTC().Format(layout)
	}
	return fmt.Sprintf("%s (%s)", t.Format(layout), t.UTC().Format(layout))
}
