package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// Relist lists the backup files again, and updates b.Series.
func (b *Source) Relist(ctx context.Context) error {
	series, err := archive.ReadSeries(ctx, b.Target, b.Series.Name)
	if err == nil {
		b.Series = series
	}
	return err
}

// Newest returns the newest restore point, or the zero value if there is none.
func (b *Source) Newest() archive.Point {
	if windows := b.Series.Windows(); len(windows) > 0 {
		return windows[len(windows)-1].Last
	}
	return archive.Point{}
}

// Read calls restore, which reads the backup files. If a running cluster deletes a listed file meanwhile, Read lists
// the files again, and repeats the call.
func (b *Source) Read(ctx context.Context, restore func(archive.ReadOptions) error) error {
	progress := b.Process.NewProgress()
	opt := archive.ReadOptions{Keys: b.Keys, Progress: func(percent int) { progress("reading the backup: %d %%", percent) }}
	opt.ReaderAhead = b.clockLead
	err := restore(opt)
	for attempt := 1; attempt < 3 && errors.Is(err, fs.ErrNotExist) && b.Relist(ctx) == nil; attempt++ {
		err = restore(opt)
	}
	if quick := b.Series; errors.Is(err, archive.ErrNoRestorePoint) && b.ListAll(ctx) == nil && b.Series != quick {
		err = restore(opt) // the catalog may be out of date, and omits the files that were merged
	}
	if errors.Is(err, archive.ErrNoKey) {
		return cmdline.WithHint(err, "Give the file with its private key: --identity FILE, or "+identityVariable+".")
	}
	if errors.Is(err, archive.ErrClocks) {
		return cmdline.WithHint(err, "Revisions don't depend on clocks. Find the right one with `muster backup log`, and use "+
			b.revisionArgument("N")+".")
	}
	if errors.Is(err, archive.ErrNoRestorePoint) {
		return cmdline.WithHint(err, b.hintForMissingMoment())
	}
	return err
}

// hintForMissingMoment says what to try if the backups don't cover the requested time or revision.
func (b *Source) hintForMissingMoment() string {
	at, windows := b.Moment, b.Series.Windows()
	if len(windows) == 0 {
		return "This series has no full backup that can be restored."
	}
	first, last := windows[0].First, windows[len(windows)-1].Last
	lastRevision := b.revisionArgument(last.Revision)
	tooEarly := !at.Time.IsZero() && at.Time.Before(first.Time) || at.Revision > 0 && at.Revision < first.Revision
	switch {
	case time.Until(at.Time) > time.Second:
		return "That time is in the future. Check its zone and date: a time without a date is today, unless it begins with 'yesterday'."
	case at.Time.After(last.Time) && b.Direct() && !b.Config.IsDirectory():
		return fmt.Sprintf("For the last restore point, use %s.\n"+
			"An idle cluster writes to a bucket only every few minutes, so nothing may have changed since, but the files can't\n"+
			"show that. If the cluster still runs, `muster backup now` brings them up to date.", lastRevision)
	case at.Time.After(last.Time) || at.Revision > last.Revision:
		return fmt.Sprintf("For the last restore point, use %s.", lastRevision)
	case tooEarly && b.used+1 < len(b.periods):
		end := b.periods[b.used+1].end
		return fmt.Sprintf("The backups from before the recovery or restore end at %s (revision %d).",
			end.Time.Local().Format(time.RFC3339Nano), end.Revision)
	case tooEarly && !b.Direct():
		return "The backups were read as the uploading member sees them. For those of another cluster, or those in another\n" +
			"member's directory, add --from TARGET."
	}
	return "For a restore point that is named above, use " + b.revisionArgument("N") + "."
}

// revisionArgument formats a revision for a hint: "--at-revision N", or "the revision N" if the command lacks that
// flag.
func (b *Source) revisionArgument(revision any) string {
	if b.Flags.Lookup("at-revision") == nil {
		return fmt.Sprint("the revision ", revision)
	}
	return fmt.Sprint("--at-revision ", revision)
}

// InScratch creates a temporary directory under --temp-dir, passes it to the callback, and then removes it.
func (b *Source) InScratch(use func(dir string) error) error {
	err := snapshot.UseScratch(fsys.OS, b.tempDir, use)
	if errors.Is(err, snapshot.ErrScratch) {
		return cmdline.WithHint(err, "--temp-dir names another place for temporary files.")
	}
	return err
}

// WithStore restores the keys under prefix, as of the selected restore point, into a temporary store, and passes the
// store to the callback. A nil prefix restores all keys along with their history.
func (b *Source) WithStore(ctx context.Context, prefix []byte, use func(*kv.Store, RestorePoint) error) error {
	return b.InScratch(func(dir string) error {
		var x archive.Extracted
		err := b.Read(ctx, func(opt archive.ReadOptions) (err error) {
			opt.Prefix, opt.NoHistory = prefix, prefix != nil
			x, err = archive.Extract(ctx, b.Target, b.Series, b.Moment, dir, opt)
			return err
		})
		if err != nil {
			return err
		}
		return kv.EditSnapshot(vfs.Default, dir, func(s *kv.Store, _ uint64) error { return use(s, b.RestorePoint(x)) })
	})
}

// RestorePoint describes the state that a command has read from the backups.
type RestorePoint struct {
	archive.Extracted
	At time.Time `json:"at,omitzero"` // as --at was understood
}

// RestorePoint combines the extracted state x with the backup folder's name and the requested time. It prints warnings
// if files were damaged, or if x may differ from the requested state.
func (b *Source) RestorePoint(x archive.Extracted) RestorePoint {
	for _, damage := range x.Skipped {
		cmdline.Printf(b.Process.Err, "warning: %s; the state was restored from other files\n", damage)
	}
	if at := b.Moment.Time; !at.IsZero() && x.Time.After(at) {
		cmdline.Printf(b.Process.Err,
			"warning: the backups don't cover %s exactly; this is a full backup from later in that second\n",
			cmdline.TimeWithUTC(at))
	}
	if b.Moment == (archive.Moment{}) && x.Revision < b.Uploaded.Revision { // the catalog may not list those files yet
		x.Missing = []string{archive.DescribeLostEnd(x.Point, b.Uploaded)}
	}
	if x.Incomplete && len(x.Missing) == 0 {
		cmdline.Printf(b.Process.Err,
			"warning: the changes after %s are not on the target; the keys are those of revision %d, "+
				"but later changes of leases, users and roles at that revision are missing, if there were any\n",
			cmdline.TimeWithUTC(x.Time.Local()), x.Revision)
	}
	x.Series = b.Name
	return RestorePoint{x, b.Moment.Time}
}

// Print prints which backups the state was read from, and its time and revision.
func (p RestorePoint) Print(w io.Writer) {
	cmdline.Field(w, "series", "%s", p.Series)
	if !p.At.IsZero() {
		cmdline.Field(w, "time", "%s", cmdline.TimeWithUTC(p.At))
	}
	cmdline.Field(w, "revision", "%d, the state of %s", p.Revision, cmdline.TimeWithUTC(p.Time.Local()))
}

// Verify checks that the backups can be restored to the given moment, by restoring them into a temporary directory.
func (b *Source) Verify(ctx context.Context, at archive.Moment) (v archive.Verified, err error) {
	err = b.InScratch(func(dir string) error {
		return b.Read(ctx, func(opt archive.ReadOptions) (err error) {
			v, err = archive.Verify(ctx, b.Target, b.Series, at, dir, opt)
			return err
		})
	})
	return v, err
}

// Locate restores the selected restore point on this machine, to find its exact position, revision and time, and
// stores them in h. The members can't do that for encrypted backups, because they lack the private key.
func (b *Source) Locate(ctx context.Context, s *client.Session, h *archive.Hold) error {
	if err := b.Open(ctx, s); err != nil {
		return err
	}
	if err := b.AwaitMoment(ctx, s); err != nil {
		return err
	}
	restored, err := b.Verify(ctx, b.Moment)
	point := b.RestorePoint(restored.Extracted)
	h.Position, h.Revision, h.Time = point.Position.Seq, point.Revision, point.Time
	if b.used > 0 {
		h.Series = b.Name
	}
	return err
}
