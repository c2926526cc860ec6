package recovercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// Verdict is the result of comparing a member with the backups of its cluster.
type Verdict string

// These are the values of [Verdict].
const (
	noBackups Verdict = "none"      // the member knows of no backups
	NotNewer  Verdict = "not_newer" // the member has everything that the backups have
	Newer     Verdict = "newer"     // the backups have changes that the member lacks
	Unchecked Verdict = "unchecked"
)

// BackupReport is the result of [CompareBackups], and the field "backups" in the output of `muster recover`.
type BackupReport struct {
	Verdict        Verdict       `json:"verdict"`
	MemberRevision int64         `json:"member_revision,omitempty"` // after the member has applied its whole log
	Newest         archive.Point `json:"newest,omitzero"`           // the newest restore point
	Error          string        `json:"error,omitempty"`           // the cause of Unchecked
	Command        string        `json:"command,omitempty"`         // restores the newer state, or lists the backups that were not compared

	Series    target.Config `json:"-"` // the folder of the series; zero if it is unknown or not allowed
	Encrypted bool          `json:"-"`
}

// DefaultTimeout is a timeout for [CompareBackups] that doesn't hold up a recovery for long.
const DefaultTimeout = 15 * time.Second

// CompareBackups compares a stopped member's data with its cluster's backups, without modifying them. The backup
// location comes from the member's store, and flags must allow it. Reading the member and reading the backups each
// get the full timeout.
func CompareBackups(ctx context.Context, member *muster.Inspection, flags *serveflags.Flags, timeout time.Duration) BackupReport {
	allowed, err := flags.AllowedTargets()
	if err != nil {
		return notCompared(err)
	}
	c := BackupReport{Verdict: noBackups}
	if !member.NodeRole.StoresData() || snapshot.ProgramOf(ctx, member.Dir).IsForeign() {
		return c // it has no store
	}
	var targetErr error
	readCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = readStore(readCtx, member, func(store *kv.Store) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if targetErr = c.compare(ctx, member, store, allowed); targetErr != nil && ctx.Err() != nil {
			targetErr = fmt.Errorf("the target was not read within %v: %w", timeout, targetErr)
		}
	})
	if err != nil {
		err = fmt.Errorf("read the member's store: %w", err)
	}
	if err = cmp.Or(targetErr, err); err != nil && c.Verdict != Newer {
		c.Verdict, c.Error = Unchecked, err.Error()
	}
	c.suggestCommand(member)
	return c
}

// readStore reconstructs the store as `muster recover force-new` would leave it, and passes it to the callback. It does
// nothing if backups were never configured.
func readStore(ctx context.Context, member *muster.Inspection, read func(*kv.Store)) error {
	remains, err := muster.OpenRemains(ctx, member.Dir)
	if err != nil {
		return err
	}
	defer remains.Close()
	if !remains.Features.Has(clusterversion.Backups) {
		return nil
	}
	if member.LogInDoubt { // force-new gives up the entries after the intact end
		remains.LastIndex = min(remains.LastIndex, member.LastIndex)
	}
	if err = snapshot.ReadSalvaged(ctx, remains, member.Dir, read); err == nil || ctx.Err() != nil {
		return err
	}
	return snapshot.ReadSalvaged(ctx, remains, "", read) // the member's disk may be full or read-only
}

// compare compares the stopped member with the backups, and stores the result in c.
func (c *BackupReport) compare(ctx context.Context, member *muster.Inspection, store *kv.Store, allowed *target.Allowlist) error {
	c.MemberRevision, _ = store.Revision()
	to, err := backups.DestinationOf(store.Journal().State())
	if err != nil || to.Series == "" {
		return err
	}
	if err := allowed.Check(to.Target); err != nil {
		return err
	}
	c.Series, c.Encrypted = folder(to.Target, to.Series), store.Journal().State().Encrypts()
	t, err := target.Open(ctx, to.Target, target.Options{Allowed: allowed})
	if err != nil {
		return err
	}
	defer t.Close()
	own, err := archive.ReadSeries(ctx, t, to.Series)
	if err != nil {
		return err
	}
	if !c.Encrypted { // the member may have missed a change of the settings
		c.Encrypted, _ = own.EndsEncrypted(ctx, t, false)
	}
	if windows := own.Windows(); len(windows) > 0 {
		c.Verdict, c.Newest = NotNewer, windows[len(windows)-1].Last
		if has, err := hasPosition(ctx, store.Journal(), c.Newest.Position); err != nil {
			return err
		} else if !has || c.Newest.Revision > c.MemberRevision {
			c.Verdict = Newer
		}
	}
	c.compareLaterSeries(ctx, t, to, member)
	switch {
	case !to.Shared:
		return fmt.Errorf("the members don't share %s, so another machine may have newer backups", to.Target.Location)
	case c.Verdict == noBackups:
		return errors.New(c.Series.Location + " has no backup that can be restored")
	}
	return nil
}

// compareLaterSeries checks the backup series that began after the last one known to the stopped member. If one is
// ahead of the member, it records that in c. Older series are ignored: an earlier `muster recover force-new` has
// deliberately discarded any extra writes in them.
func (c *BackupReport) compareLaterSeries(ctx context.Context, t target.Target, to backups.Destination, member *muster.Inspection) {
	all, _ := archive.FindSeries(ctx, t) // the folders of other clusters may be unreadable
	all = slices.DeleteFunc(all, func(s *archive.Series) bool { return !strings.Contains(s.Name, member.ClusterID.String()) })
	for _, s := range all {
		windows := s.Windows()
		if len(windows) == 0 || windows[0].First.Time.Before(to.Since) {
			continue
		}
		if last := windows[len(windows)-1].Last; last.Revision > max(c.MemberRevision, c.Newest.Revision) {
			c.Verdict, c.Newest, c.Series = Newer, last, folder(to.Target, s.Name)
		}
	}
}

// hasPosition reports whether the store's history includes the given backup journal position. Comparing sequence
// numbers is not enough, because the member's Raft log may end with entries that the cluster has overwritten.
func hasPosition(ctx context.Context, store journal.Store, at journal.Position) (has bool, err error) {
	switch j := store.State(); {
	case at.Seq >= j.End.Seq:
		return at == j.End, nil
	case at.Seq <= j.Start.Seq: // only committed entries are trimmed
		return true, nil
	}
	err = store.View(ctx, func(ctx context.Context, v journal.View) error {
		return v.Entries(ctx, at.Seq-1, at.Seq, func(e *journal.Entry) error {
			has = e.Position == at
			return nil
		}, nil)
	})
	return has, err
}

// folder returns a copy of c that points to the subfolder of the given backup series.
func folder(c target.Config, series string) target.Config {
	c.Location = strings.TrimSuffix(c.Location, "/") + "/" + series
	return c
}
