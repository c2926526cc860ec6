package recovercmd

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/config"
)

// backupCheckHelp is part of the help of each command that has a [backupCheck].
const backupCheckHelp = `If the cluster takes backups, the command first reads their target, and says whether it has a
newer state than this member. Give it the member's credentials for S3, and the member's
--backup-allow, MUSTER_BACKUP_ALLOW or --config: without a list, it uses any target that the
cluster has set. The command goes on if it can't read the target.`

// backupCheck holds the flags with which a command compares a stopped member with the backups.
type backupCheck struct {
	env     map[string]string
	serve   *pflag.FlagSet // all flags of `muster serve`, so that its configuration file can be read
	flags   *serveflags.Flags
	timeout time.Duration
}

// newBackupCheck registers --backup-timeout, and the flags of `muster serve` that restrict the backup locations.
func newBackupCheck(p *cmdline.Process, flags *pflag.FlagSet) *backupCheck {
	c := &backupCheck{env: p.Env, serve: pflag.NewFlagSet("serve", pflag.ContinueOnError)}
	c.flags = serveflags.New(c.serve)
	for _, name := range []string{"config", "backup-allow", "backup-s3-endpoint", "backup-s3-region", "backup-s3-ca-file"} {
		flag := c.serve.Lookup(name)
		flag.Usage = "as for muster serve; decides which targets of backups may be read"
		flags.AddFlag(flag)
	}
	config.DurationVar(flags, &c.timeout, "backup-timeout", DefaultTimeout,
		"time limit for reading this member's store, and again for reading the backups; 0 skips the comparison")
	return c
}

// run compares a stopped member's data with the backups. It fails only if a signal interrupts it.
func (c *backupCheck) run(ctx context.Context, member *muster.Inspection) (result BackupReport, err error) {
	err = cmdline.Interruptible(ctx, func(ctx context.Context) error {
		if c.timeout <= 0 {
			result = notCompared(errors.New("--backup-timeout is 0"))
		} else if err := config.LoadKnown(c.serve, c.env); err != nil {
			result = notCompared(err)
		} else {
			result = CompareBackups(ctx, member, c.flags, c.timeout)
		}
		return ctx.Err()
	})
	return result, err
}
