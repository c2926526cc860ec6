package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// BackupResult is the result of `muster restore --from`.
type BackupResult struct {
	restore.Result
	RestorePoint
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
		takeover.MarkUnlessHasData(c.dir)
		if err := b.ListAll(ctx); err != nil { // a restore must not depend on the catalog
			return err
		}
		return b.Read(ctx, func(read archive.ReadOptions) (err error) {
			from := restore.Backups{Target: b.Target, Series: b.Series, At: b.Moment, Read: read, Config: b.Config, Warn: b.warn}
			r.Result, err = takeover.Restore(ctx, from, c.dir, c.opt, false, c.log)
			return err
		})
	})
	if err != nil {
		return err
	}
	r.RestorePoint = b.RestorePoint(*r.FromBackups)
	r.Command = c.command(r.Extracted)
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

// command returns a `muster restore` command line that restores state x on another member. The command gives the same
// result at any time, in any time zone or working directory, and after further backups.
func (c *restoreCall) command(x archive.Extracted) string {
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
	if c.opt.BumpRevision != nil {
		args = append(args, fmt.Sprint("--bump-revision ", c.bump))
	}
	if c.opt.MarkCompacted != nil {
		args = append(args, fmt.Sprint("--mark-compacted=", c.markCompacted))
	}
	for _, name := range b.Changed("cluster", "initial-cluster", "initial-cluster-token", "data-dir") {
		args = append(args, "--"+name, wording.ShellQuote(b.Flags.Lookup(name).Value.String()))
	}
	if b.Flags.Changed("name") {
		args = append(args, "--name", "NAME")
	}
	return strings.Join(args, " ")
}
