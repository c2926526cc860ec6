package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// BackupResult is the result of `muster restore --from`.
type BackupResult struct {
	restore.Result
	restorePoint
	Command string `json:"command"` // restores the same state on another machine

	// BackupsEnd is the time up to which the backups have all writes. It is set only if the user selected no time or
	// other restore point.
	BackupsEnd time.Time `json:"backups_end,omitzero"`
}

// fromBackups runs `muster restore --from`.
func (c *restoreCall) fromBackups(ctx context.Context) error {
	b := c.backups
	if other := b.Changed("skip-hash-check", "entry", "wal-dir"); len(other) > 0 {
		return cmdline.Usagef("--%s applies to a snapshot, not to --from", other[0])
	}
	if err := b.Parse(); err != nil {
		return err
	}
	defer b.Close()
	var r BackupResult
	err := cmdline.Interruptible(ctx, func(ctx context.Context) error {
		if err := b.Open(ctx, nil); err != nil {
			return err
		}
		if err := b.ListAll(ctx); err != nil { // a restore must not depend on the catalog
			return err
		}
		return b.Read(ctx, func(read archive.ReadOptions) (err error) {
			from := restore.Backups{
				Target: b.Target,
				Series: b.Series,
				At:     b.Moment,
				Read:   read,
				Config: b.Config,
				Warn:   c.warn,
			}
			r.Result, err = takeover.Restore(ctx, from, c.dir, c.opt, false, c.log)
			return err
		})
	})
	if err != nil {
		return c.explainEarlierRestore(err)
	}
	r.restorePoint = b.RestorePoint(*r.FromBackups)
	r.Command = c.command(r.Extracted, r.BumpRevision, "NAME")
	if len(b.MomentFlags()) == 0 {
		r.BackupsEnd = b.Newest().Time
	}
	return cmp.Or(c.out.Print(r, func(w io.Writer) {
		r.Print(w)
		if !r.BackupsEnd.IsZero() {
			cmdline.Field(w, "backups end", "%s; any later writes are missing", cmdline.TimeWithUTC(r.BackupsEnd.Local()))
		}
		printRestore(w, &r.Result, c.opt.Seeds, r.Command)
	}), cmdline.IfMissing(r.Missing))
}

// warn prints a warning of [restore.Backups].
func (c *restoreCall) warn(err error) {
	cmdline.Printf(c.proc.Err, "warning: %v\n", err)
	if e, ok := errors.AsType[*restore.EarlierRestoreError](err); ok {
		cmdline.Printf(c.proc.Err,
			"To replace that cluster so that its clients notice, remove the new data directory and run:\n  %s\n",
			c.safeCommand(e))
	}
}

// explainEarlierRestore adds a hint to err if it is a [restore.EarlierRestoreError]. The hint has a command whose
// --bump-revision starts the new cluster above the revisions of the cluster that was restored earlier.
func (c *restoreCall) explainEarlierRestore(err error) error {
	switch e, ok := errors.AsType[*restore.EarlierRestoreError](err); {
	case !ok:
		return err
	case errors.Is(err, muster.ErrData):
		return cmdline.WithHint(err,
			"If its cluster was restored from these backups and clients have used it, the new cluster needs higher revisions.\n"+
				"Use the --bump-revision that the last restore printed for the next one. After one restore, the command is:\n  "+
				c.safeCommand(e))
	default:
		return cmdline.WithHint(cmdline.Usagef("%w", err),
			"To replace that cluster, or if it is unrelated, run:\n  "+c.safeCommand(e)+
				"\nTo add this machine to that cluster, restore nothing, and start the node with an empty data directory.")
	}
}

// safeCommand returns the command that repeats the restore on this machine, with a --bump-revision that avoids
// reusing the revisions of a cluster that was restored earlier.
func (c *restoreCall) safeCommand(e *restore.EarlierRestoreError) string {
	return c.command(archive.Extracted{Point: e.Point}, e.SafeBump, c.opt.Name)
}

// command returns a `muster restore` command line that restores state x on the named member. The command gives the same
// result at any time, in any time zone or working directory, and after further backups.
func (c *restoreCall) command(x archive.Extracted, bump int64, member string) string {
	b := c.backups
	args := append([]string{"muster restore"}, b.Arguments()...)
	switch {
	case !b.Moment.Time.IsZero():
		args = append(args, "--at", b.Moment.Time.Format(time.RFC3339Nano))
	case b.Moment.Revision > 0 && b.Moment.Revision < b.Newest().Revision && !x.Incomplete:
		args = append(args, fmt.Sprint("--at-revision ", x.Revision))
	default: // a revision is not exact here, because later files may change leases and users at the same revision
		args = append(args, fmt.Sprint("--at-position ", x.Position.Seq))
	}
	args = append(args, fmt.Sprint("--bump-revision ", bump))
	if c.opt.MarkCompacted != nil && c.markCompacted != (bump > 0) {
		args = append(args, fmt.Sprint("--mark-compacted=", c.markCompacted))
	}
	for _, name := range b.Changed("cluster", "initial-cluster", "initial-cluster-token", "data-dir") {
		args = append(args, "--"+name, wording.ShellQuote(b.Flags.Lookup(name).Value.String()))
	}
	if b.Flags.Changed("name") {
		args = append(args, "--name", wording.ShellQuote(member))
	}
	return strings.Join(args, " ")
}
