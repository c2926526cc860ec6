package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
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
holds an earlier moment, which it first restores in a scratch directory.

A hold never moves. If NAME exists, the command keeps it, and prints its revision and time.
With --at or --at-revision, it fails if NAME holds another moment.`,
	}
	source := (&Source{Process: p, Flags: cmd.Flags()}).WithKeys().WithMoment().WithScratch()
	return sourceCommand(source, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		h := archive.Hold{Name: args[0]}
		if err := backups.CheckHoldName(h.Name); err != nil {
			return cmdline.Usagef("%w", err)
		}
		old, err := findHold(ctx, s, h.Name)
		if err != nil {
			return err
		}
		switch {
		case len(source.MomentFlags()) > 0:
			err = cmdline.Interruptible(ctx, func(ctx context.Context) error { return source.Locate(ctx, s, &h) })
		case old != nil:
			h = *old // the member checks that its files still exist
		default:
			err = backUpForHold(ctx, p, s)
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
		s.AlreadySo(old != nil && old.Position == held.Position,
			"%s already holds revision %d of %s", held.Name, held.Revision, cmdline.LocalTime(held.Time))
		held.Done = cmp.Or(s.Already, held.Done)
		if held.Warning != "" {
			cmdline.Printf(p.Err, "warning: %s\n", held.Warning)
		}
		return s.Print(held, func(w io.Writer) {
			cmdline.Printf(w, "%s; select it with --at-hold %s\n", held.Done, held.Name)
		})
	})
}

// findHold returns the cluster's hold with this name, or nil.
func findHold(ctx context.Context, s *client.Session, name string) (*archive.Hold, error) {
	st, err := s.Current(ctx, s.Backups().Status)
	if i := slices.IndexFunc(st.Holds, func(h archive.Hold) bool { return h.Name == name }); i >= 0 {
		return &st.Holds[i], nil
	}
	return nil, err
}

// backUpForHold takes a full backup for a hold, which is a named restore point that doesn't expire.
func backUpForHold(ctx context.Context, p *cmdline.Process, s *client.Session) error {
	request, err := s.WithTimeout(ctx, s.Backups().Now)
	if err != nil {
		return err
	}
	st, err := awaitJob(ctx, p, s, request, func(st backups.Status) backups.Job { return st.NowJob })
	if err == nil && st.NowJob.Error != "" {
		err = fmt.Errorf("nothing is held, because the backup failed: %s", st.NowJob.Error)
	}
	return err
}

func releaseCommand(p *cmdline.Process) *cobra.Command {
	return client.ServerCommand(p, &cobra.Command{
		Use: "release NAME", Short: "End a hold, so that its files can expire",
	}, func(ctx context.Context, s *client.Session, args []string) error {
		before, err := s.Current(ctx, s.Backups().Status)
		if err != nil {
			return err
		}
		done, err := s.Backups().Release(ctx, args[0])
		refused := before.On && client.Refused(err, admin.CodeRefused)
		s.AlreadySo(refused && lacksHold(ctx, s, before, args[0]), "there is no hold %q", args[0])
		return s.PrintDone(done, err)
	})
}

// lacksHold reports whether no series of the cluster has the named hold. It returns false if it can't find out.
func lacksHold(ctx context.Context, s *client.Session, st backups.Status, name string) bool {
	for _, e := range st.Earlier {
		if e.Kept == "" { // the cluster manages this series, so st.Holds includes its holds
			continue
		}
		l, err := backups.Client{Admin: s.Reader(), Series: e.Series}.List(ctx, s.RequestTimeout())
		if err != nil || slices.ContainsFunc(l.Holds, func(h backups.ListedHold) bool { return h.Name == name }) {
			return false
		}
	}
	return !slices.ContainsFunc(st.Holds, func(h archive.Hold) bool { return h.Name == name })
}
