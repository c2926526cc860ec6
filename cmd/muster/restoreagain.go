package main

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/target"
)

// This file guards against a second restore from one series that reuses the revisions of the first. Watchers
// of the first restored cluster would then miss changes without an error.
//
// The default bump must depend only on the series that is restored, because all machines of the new cluster
// need the same bump, whenever they restore. So evidence of an earlier restore never changes the default.
// The command fails instead, and prints a command with an explicit bump.

// neighborTimeout limits the search for other series in S3, because a series may have been copied to a huge bucket.
const neighborTimeout = 30 * time.Second

// bumpGiven reports whether the command line sets the bump.
func (b *backupSource) bumpGiven() bool { return len(b.changed("bump-revision", "revision-bump")) > 0 }

// checkEarlierRestores looks on the target for the series of a cluster that already has the revisions that
// this restore would use. If there is one, it returns an error. It only warns if the user has chosen the
// bump, or if that cluster began with the same state, because this machine may then be one of its members.
func (r *restoredBackup) checkEarlierRestores(ctx context.Context, b *backupSource) error {
	// The series has a name only if --from is the whole target. That target then has no other series.
	if r.BumpRevision == 0 || b.series.Name != "" {
		return nil
	}
	parent, others, err := openNeighbors(ctx, b.config)
	if parent != nil {
		defer parent.Close()
	}
	if err != nil && ctx.Err() == nil { // a restore needs access only to its own series
		printf(b.app.err, "warning: can't check whether these backups were restored before: %v\n", err)
	}
	others = slices.DeleteFunc(others, func(s *archive.Series) bool { return !s.Overtakes(b.series, r.BumpRevision) })
	if len(others) == 0 {
		return ctx.Err()
	}
	same, err := r.predict(ctx, b)
	if err != nil {
		return err
	}
	replace := same.commandWithBump(b, b.series.Bump(others...))
	for _, s := range others {
		// If the file can't be read, s counts as another restore.
		if begins, _ := s.MayBeginAt(ctx, parent, same.Revision+r.BumpRevision); begins {
			continue
		}
		const found = "the cluster of the series %s has used the revisions at which this restore would begin, or higher ones; " +
			"it was probably restored from the same backups, and its clients would miss changes without an error"
		if b.bumpGiven() {
			printf(b.app.err, "warning: "+found+".\nTo replace that cluster, remove the new data directory and run:\n  %s\n", s.Name, replace)
			return nil
		}
		return exit.WithHint(exit.Usagef(found, s.Name), "To replace that cluster, or if it is unrelated, run:\n  "+replace+
			"\nTo add this machine to that cluster, restore nothing, and start the node with an empty data directory.")
	}
	printf(b.app.err, "warning: the cluster of the series %s seems to have been restored to the same state. That is fine if this machine joins it.\n"+
		"To replace that cluster so that its clients notice, remove the new data directory and run:\n  %s\n", others[0].Name, replace)
	return nil
}

// explainOccupied adds a hint to the error for a data directory that is not empty, if the directory belongs to
// another cluster than the one that wrote the series. The user is probably about to delete an earlier restore.
func (r *restoredBackup) explainOccupied(ctx context.Context, b *backupSource, dir string, occupied error) error {
	if b.bumpGiven() {
		return occupied
	}
	old, err := muster.Inspect(dir)
	if err != nil || strings.Contains(b.name, old.ClusterID.String()) {
		return occupied
	}
	same, err := r.predict(ctx, b)
	if err != nil {
		return occupied
	}
	return exit.WithHint(occupied, "If its cluster was restored from these backups and clients have used it, the new cluster needs higher revisions.\n"+
		"Use the --bump-revision that the last restore printed for the next one. After one restore, the command is:\n  "+
		same.commandWithBump(b, 2*r.BumpRevision))
}

// predict returns a copy of r with the restore point at which the restore will probably end.
func (r *restoredBackup) predict(ctx context.Context, b *backupSource) (restoredBackup, error) {
	out := *r
	out.At = b.moment.Time
	err := b.read(ctx, func(opt archive.ReadOptions) (err error) {
		out.Point, err = archive.Predict(ctx, b.target, b.series, b.moment, opt)
		return err
	})
	return out, err
}

// commandWithBump returns the command that repeats the restore on this machine with another bump.
func (r *restoredBackup) commandWithBump(b *backupSource, bump int64) string {
	again := *r
	again.BumpRevision = bump
	return again.command(b, b.flags.Lookup("name").Value.String())
}

// openNeighbors opens the folder above a series as a target, and returns the series in it. The target is nil
// if there is no such folder; otherwise the caller closes it, also after an error.
func openNeighbors(ctx context.Context, series target.Config) (parent target.Target, found []*archive.Series, err error) {
	above := series
	if !series.IsDirectory() {
		scheme, folder, _ := strings.Cut(series.Location, "://")
		if folder = path.Dir(strings.TrimRight(folder, "/")); folder == "." { // the series is the whole bucket
			return nil, nil, nil
		}
		above.Location = scheme + "://" + folder
		if parent, err = target.Open(ctx, above, target.Options{}); err != nil {
			return nil, nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, neighborTimeout)
		defer cancel()
		found, err = archive.FindSeries(ctx, parent)
		return parent, found, err
	}
	if above.Location, err = filepath.Abs(filepath.Join(series.Directory(), "..")); err != nil {
		return nil, nil, err
	}
	entries, err := os.ReadDir(above.Location)
	if err != nil {
		return nil, nil, err
	}
	if parent, err = target.Open(ctx, above, target.Options{}); err != nil {
		return nil, nil, err
	}
	// FindSeries would walk the whole tree, which may be a home directory to which the series was copied.
	for _, e := range entries {
		if !e.IsDir() || !archive.IsSeries(ctx, parent, e.Name()) {
			continue
		}
		if s, readErr := archive.ReadSeries(ctx, parent, e.Name()); readErr != nil {
			err = readErr
		} else {
			found = append(found, s)
		}
	}
	return parent, found, err
}
