package founding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// minRetry and maxRetry bound the pause after a restore has failed, because each attempt may download all files.
const minRetry, maxRetry = time.Second, 5 * time.Minute

// failure is the last restore that has failed.
type failure struct {
	err   error
	files int // number of files that the series had; a retry doesn't wait if files were put back
	pause time.Duration
	until time.Time
}

// growth finds out whether a cluster still writes to a series.
type growth struct {
	last  string    // name of the newest file
	since time.Time // when this node first saw that file
}

// remaining returns how much longer s must stay unchanged before its cluster counts as stopped.
func (g *growth) remaining(s *archive.Series, now time.Time) time.Duration {
	last, quiet := s.LastWritten(), s.Origin.Quiet
	if last.Name != g.last {
		g.last, g.since = last.Name, time.Now()
	}
	if last.From == last.To {
		quiet = s.Origin.IdleQuiet
	}
	// The time before this node has first looked counts too, but it is known only from two machines' clocks. So the node
	// watches for as long as a busy cluster needs to write a file, whatever the clocks say.
	const maxWatch = 20 * time.Second
	watched := time.Since(g.since)
	return max(quiet-max(watched, now.Sub(last.Time)), min(s.Origin.Quiet/2, maxWatch)-watched)
}

// newest returns the series that an automatic restore uses, and the options for reading it.
func (f *founding) newest(all archive.Lineage) (s *archive.Series, read archive.ReadOptions, err error) {
	if nested := all.Nested(); len(nested) > 0 {
		return nil, read, fmt.Errorf("the series %s is inside of another, and may be newer; move it up one folder, "+
			"or choose one with `muster restore --from`", nested[0])
	}
	if s, err = all.Newest(); err != nil {
		return nil, read, fmt.Errorf("%w; keep the right series, and move the others of this name out of the target", err)
	}
	if read.Keys, err = archive.ReadKeys(f.Identities...); err != nil {
		return nil, read, wording.Errorf("{--backup-identity}: %w", err)
	}
	return s, read, s.CheckNewest()
}

// restoreNewest restores the newest series once that is safe, and returns what the node waits for.
func (f *founding) restoreNewest(ctx context.Context, t target.Target, all archive.Lineage) event.Reason {
	refused := func(err error) event.Reason {
		return diagnose.AutoRestoreRefused(f.Target.Location, explain(err))
	}
	s, read, err := f.newest(all)
	if err != nil {
		return refused(err)
	}
	if left := f.growth.remaining(s, f.Clock.Now()); left > 0 {
		return diagnose.AutoRestoreAwaitsQuiet(s.Name, left.Truncate(time.Second)+time.Second)
	}
	if !f.Hold.OnlyHeld() { // a founder that doesn't respond may have the data
		return diagnose.AutoRestoreAwaitsFounders(s.Name)
	}
	files := len(s.Fulls) + len(s.Changes)
	if time.Now().Before(f.failure.until) && files == f.failure.files {
		return refused(f.failure.err)
	}
	if err := checkRestorable(ctx, t, s, read); err != nil {
		return refused(err)
	}
	read.Progress = func(percent int) { f.Hold.Set(new(diagnose.AutoRestoring(s.Name, percent))) }
	read.Progress(0)
	f.Log.Warn("no founder has data, so this node restores the newest backups", "target", f.Target.Location, "series", s.Name)
	if err = f.prepare(ctx, t, s, read); err == nil {
		f.restored = true
		f.StopThen(f.replace)
		return diagnose.AutoRestoring(s.Name, 100)
	}
	_ = f.Files().RemoveAll(datadir.Prepared(f.DataDir)) // the next attempt reports a failure
	if ctx.Err() != nil || !f.Hold.Held() {
		return diagnose.AutoRestoreAwaitsFounders(s.Name)
	}
	pause := wait.Backoff(f.failure.pause, minRetry, maxRetry)
	f.failure = failure{err: err, files: files, pause: pause, until: time.Now().Add(pause)}
	return refused(err)
}

// explain returns the text of an error that prevents an automatic restore.
func explain(err error) string {
	if errors.Is(err, archive.ErrNoKey) {
		return err.Error() + wording.Expand("; name the file with the private key in {--backup-identity}")
	}
	return err.Error()
}

// prepare restores the newest state of s beside the running node. It fails unless that state is complete. It
// gives up when the node has found a cluster or a restored node.
func (f *founding) prepare(ctx context.Context, t target.Target, s *archive.Series, read archive.ReadOptions) (err error) {
	ctx, stop := wait.Go(ctx, func(ctx context.Context) {
		for f.Hold.Held() && ctx.Err() == nil {
			_ = wait.Sleep(ctx, nodePoll)
		}
	})
	defer stop()

	t = target.Waiting(t, func(message string) { f.Log.Warn(message) })
	if s, err = s.Complete(ctx, t); err != nil { // a restore must not depend on the catalog
		return err
	}
	from := restore.Backups{Target: t, Series: s, Read: read, Warn: func(err error) { f.Log.Warn(err.Error()) }}
	r, err := restore.Run(ctx, from, datadir.Prepared(f.DataDir), restore.Options{Name: f.Node.Status().Self.Name, Cluster: f.Cluster})
	if err != nil {
		return err
	}
	if len(r.Missing) > 0 {
		return fmt.Errorf("the series %s is incomplete. Missing: %s", s.Name, strings.Join(r.Missing, "; "))
	}
	// A restore can take long. If the old cluster has written meanwhile, it is alive.
	all, err := archive.FindLineage(ctx, t, f.Cluster)
	if err == nil && len(all) > 0 {
		s, _, err = f.newest(all)
	}
	if err == nil && s.LastWritten().Name != f.growth.last {
		err = errors.New("the backups have changed during the restore")
	}
	if err == nil {
		f.Log.Warn("restored the newest backups; any later writes are lost", "series", s.Name,
			"revision", r.Revision, "backups_end", s.LastWritten().Time)
	}
	return cmp.Or(err, ctx.Err())
}

// replace puts the restored node in the place of the stopped one. Even on success it returns [muster.ErrNeedsRepair],
// so that the server is started again.
func (f *founding) replace() error {
	// The node may have met a restored node or a cluster at the last moment, and must not forget that.
	if !f.Hold.Held() {
		return restart("another node was quicker to restore the backups")
	}
	if err := datadir.Replace(f.Files(), f.DataDir); err != nil {
		return fmt.Errorf("%w: move the restored data into the data directory: %w", muster.ErrDisk, err)
	}
	return restart("the backups were restored")
}

// restart is a [muster.ErrNeedsRepair] whose text doesn't suggest damage.
type restart string

func (r restart) Error() string { return string(r) + "; the node must be started again" }
func (restart) Unwrap() error   { return muster.ErrNeedsRepair }

// Finish completes an automatic restore that a crash has interrupted while it replaced the node. It must be called
// before the node starts.
func Finish(fs fsys.FS, dataDir string) error {
	if err := datadir.FinishReplace(fs, dataDir); err != nil {
		return fmt.Errorf("%w: finish the automatic restore: %w", muster.ErrDisk, err)
	}
	return nil
}
