package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func statusCommand(p *cmdline.Process) *cobra.Command {
	return client.ServerCommand(p, &cobra.Command{
		Use:   "status",
		Short: "Show the settings, the newest backup and any problems",
		Long: `Show the settings, the newest backup and any problems. The exit code is 0 only if backups
are on, a full backup was verified, and there is no problem.`,
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		st, err := s.Backups().Status(ctx)
		if err != nil {
			return err
		}
		return errors.Join(s.Print(st, func(w io.Writer) { printStatus(w, st) }), statusError(st))
	})
}

// statusError returns an error unless st shows that the backups are healthy.
func statusError(st backups.Status) error {
	switch {
	case st.OK:
		return nil
	case len(st.Problems) > 0:
		return fmt.Errorf("the backups have %s", units.Count(len(st.Problems), "problem"))
	case !st.On:
		return cmdline.WithHint(errors.New("backups are off"), "`muster backup set --to TARGET` switches them on.")
	case st.LastFull == nil:
		return cmdline.WithHint(errors.New("no full backup has been verified yet"), "`muster backup now` waits for one.")
	}
	return errors.New("the member can't confirm that the newest backup is current and intact")
}

func printStatus(w io.Writer, st backups.Status) {
	if !st.On {
		cmdline.Field(w, "backups", "off")
		if st.Settings.Location != "" {
			cmdline.Field(w, "last target", "%s", st.Settings.Location)
		}
		printProblems(w, st)
		return
	}
	if st.Configured {
		cmdline.Field(w, "backups", "on, as set in a member's configuration")
	} else {
		cmdline.Field(w, "backups", "on")
	}
	printSettings(w, st.Settings, st.Series)
	cmdline.Field(w, "uploader", "%s", cmdline.Dash(st.Member))
	if f := st.LastFull; f != nil {
		cmdline.Field(w, "last full", "%s, revision %d, %s, taken by %s",
			cmdline.TimeWithAge(f.Time), f.Revision, units.Bytes(f.Bytes), f.Member)
		cmdline.Field(w, "checked", "%s", f.Checked)
	} else {
		cmdline.Field(w, "last full", "none yet")
	}
	if !st.NextFull.IsZero() {
		cmdline.Field(w, "next full", "%s", cmdline.TimeWithAge(st.NextFull))
	}
	if p := st.Shipped; p != nil {
		cmdline.Field(w, "shipped", "up to %s, revision %d; %s pending",
			cmdline.TimeWithAge(p.Time), p.Revision, units.Bytes(st.PendingBytes))
	}
	if !st.IdleUntil.IsZero() {
		cmdline.Field(w, "idle", "nothing has changed from then until %s", cmdline.TimeWithAge(st.IdleUntil))
	}
	if st.HistoryBytes > 0 {
		cmdline.Field(w, "history", "%s is kept only for the backups, outside of the quota", units.Bytes(st.HistoryBytes))
	}
	for _, e := range st.Earlier {
		if e.Kept == "" {
			cmdline.Field(w, "earlier", "%s, which expires like the current series", e.Series)
		} else {
			cmdline.Field(w, "earlier", "%s, which is not pruned: %s", e.Series, e.Kept)
		}
	}
	if st.Work != nil {
		cmdline.Field(w, "activity", "%s: %d %%", st.Work.What, st.Work.Percent)
	}
	printProblems(w, st)
}

// printProblems prints the notes and the problems listed in a backup status.
func printProblems(w io.Writer, st backups.Status) {
	for _, note := range st.Notes {
		fmt.Fprintln(w, cmdline.Wrap("note         ", "             ", note))
	}
	var reasons []event.Reason
	for _, p := range st.Problems {
		reasons = append(reasons, event.Reason{Text: p.Text, WayOut: p.Next})
	}
	if len(reasons) > 0 {
		cmdline.Reasons(w, reasons)
	}
}

func printSettings(w io.Writer, s backups.Settings, series string) {
	cmdline.Field(w, "target", "%s", strings.Join(append([]string{s.Location}, S3Arguments(s.Config)...), " "))
	if s.Separate {
		cmdline.Field(w, "directories", "separate: each member may have its own")
	}
	if series != "" {
		cmdline.Field(w, "series", "%s", series)
	}
	cmdline.Field(w, "every", "%s", s.Every)
	if keep, err := archive.ParseKeep(s.Keep); err == nil {
		cmdline.Field(w, "keep", "%s: %v", s.Keep, keep)
	} else { // a later release may know more policies
		cmdline.Field(w, "keep", "%s", s.Keep)
	}
	if s.Grace != "" {
		cmdline.Field(w, "grace", "%s of running time until an expired file is deleted", s.Grace)
	}
	if s.MaxLoss == backups.MaxLossOff {
		cmdline.Field(w, "max loss", "off: only the moments of full backups can be restored")
	} else {
		cmdline.Field(w, "max loss", "%s", s.MaxLoss)
		cmdline.Field(w, "max pending", "%s", units.Bytes(s.MaxPending))
	}
	cmdline.Field(w, "encrypt to", "%s", cmp.Or(strings.Join(s.Recipients, ", "), backups.None))
	if s.SSE != "" {
		cmdline.Field(w, "s3 sse", "%s", strings.TrimSpace(s.SSE+" "+s.SSEKeyID))
	}
}
