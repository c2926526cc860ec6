package backupcmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func holdCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hold NAME",
		Short: "Name a restore point, and keep it until it is released",
		Long: `Name a restore point, and keep it whatever --keep says. Other commands select it with
--at-hold NAME, and ` + "`muster backup list`" + ` shows it.

By default, the command takes a full backup and holds that. With --at or --at-revision, it
holds an earlier moment, which it first restores in a scratch directory.`,
	}
	source := (&Source{Process: p, Flags: cmd.Flags()}).WithKeys().WithMoment().WithScratch()
	return sourceCommand(source, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		h := archive.Hold{Name: args[0]}
		if err := backups.CheckHoldName(h.Name); err != nil {
			return cmdline.Usagef("%w", err)
		}
		var err error
		if len(source.MomentFlags()) == 0 {
			err = backUpForHold(ctx, p, s, h.Name)
		} else {
			err = cmdline.Interruptible(ctx, func(ctx context.Context) error { return source.Locate(ctx, s, &h) })
		}
		if err != nil {
			return err
		}
		ctx, cancel := s.Timeout(ctx)
		defer cancel()
		held, err := s.Backups().Hold(ctx, h)
		if err != nil {
			return err
		}
		if held.Warning != "" {
			cmdline.Printf(p.Err, "warning: %s\n", held.Warning)
		}
		return s.Print(held, func(w io.Writer) {
			cmdline.Printf(w, "%s; select it with --at-hold %s\n", held.Done, held.Name)
		})
	})
}

// backUpForHold takes a full backup for a new hold, which is a named restore point that doesn't expire. It returns an
// error if a hold with that name exists.
func backUpForHold(ctx context.Context, p *cmdline.Process, s *client.Session, name string) error {
	st, err := s.BackupStatus(ctx)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(st.Holds, func(h archive.Hold) bool { return h.Name == name }); i >= 0 {
		return cmdline.WithHint(fmt.Errorf("%s already holds revision %d", name, st.Holds[i].Revision),
			"Choose another name, or run: muster backup release "+name)
	}
	request, err := s.WithTimeout(ctx, s.Backups().Now)
	if err != nil {
		return err
	}
	st, err = awaitJob(ctx, p, s, request, func(st backups.Status) backups.Job { return st.NowJob })
	if err == nil && st.NowJob.Error != "" {
		err = fmt.Errorf("nothing is held, because the backup failed: %s", st.NowJob.Error)
	}
	return err
}

func releaseCommand(p *cmdline.Process) *cobra.Command {
	return client.ServerCommand(p, &cobra.Command{
		Use: "release NAME", Short: "End a hold, so that its files can expire",
	}, func(ctx context.Context, s *client.Session, args []string) error {
		return s.PrintDone(s.Backups().Release(ctx, args[0]))
	})
}
