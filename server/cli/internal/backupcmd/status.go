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
	"github.com/musterhq/muster/server/cli/internal/backupsource"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/usage"
	"github.com/musterhq/muster/server/internal/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func statusCommand(p *process.Process) *cobra.Command {
	return session.ServerCommand(p, &cobra.Command{
		Use:   "status",
		Short: "Show the settings, the newest backup and any problems",
		Long: `Show the settings, the newest backup and any problems. The exit code is 0 only if backups
are on, a full backup was verified, and there is no problem.`,
		Args: usage.NoArgs,
	}, func(ctx context.Context, s *session.Session, _ []string) error {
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
		return fmt.Errorf("the backups have %s", event.Count(len(st.Problems), "problem"))
	case !st.On:
		return exit.WithHint(errors.New("backups are off"), "`muster backup set --to TARGET` switches them on.")
	case st.LastFull == nil:
		return exit.WithHint(errors.New("no full backup has been verified yet"), "`muster backup now` waits for one.")
	}
	return errors.New("the member can't confirm that the newest backup is current and intact")
}

func printStatus(w io.Writer, st backups.Status) {
	if !st.On {
		output.Field(w, "backups", "off")
		if st.Settings.Location != "" {
			output.Field(w, "last target", "%s", st.Settings.Location)
		}
		printProblems(w, st)
		return
	}
	if st.Configured {
		output.Field(w, "backups", "on, as set in a member's configuration")
	} else {
		output.Field(w, "backups", "on")
	}
	printSettings(w, st.Settings, st.Series)
	output.Field(w, "uploader", "%s", output.Dash(st.Member))
	if f := st.LastFull; f != nil {
		output.Field(w, "last full", "%s, revision %d, %s, taken by %s",
			output.TimeWithAge(f.Time), f.Revision, event.Bytes(f.Bytes), f.Member)
		output.Field(w, "checked", "%s", f.Checked)
	} else {
		output.Field(w, "last full", "none yet")
	}
	if !st.NextFull.IsZero() {
		output.Field(w, "next full", "%s", output.TimeWithAge(st.NextFull))
	}
	if p := st.Shipped; p != nil {
		output.Field(w, "shipped", "up to %s, revision %d; %s pending",
			output.TimeWithAge(p.Time), p.Revision, event.Bytes(st.PendingBytes))
	}
	if !st.IdleUntil.IsZero() {
		output.Field(w, "idle", "nothing has changed from then until %s", output.TimeWithAge(st.IdleUntil))
	}
	if st.HistoryBytes > 0 {
		output.Field(w, "history", "%s is kept only for the backups, outside of the quota", event.Bytes(st.HistoryBytes))
	}
	if st.Work != nil {
		output.Field(w, "activity", "%s: %d %%", st.Work.What, st.Work.Percent)
	}
	printProblems(w, st)
}

// printProblems prints the notes and the problems listed in a backup status.
func printProblems(w io.Writer, st backups.Status) {
	for _, note := range st.Notes {
		fmt.Fprintln(w, output.Wrap("note         ", "             ", note))
	}
	var reasons []event.Reason
	for _, p := range st.Problems {
		reasons = append(reasons, event.Reason{Text: p.Text, WayOut: p.Next})
	}
	if len(reasons) > 0 {
		output.Reasons(w, reasons)
	}
}

func printSettings(w io.Writer, s backups.Settings, series string) {
	output.Field(w, "target", "%s", strings.Join(append([]string{s.Location}, backupsource.S3Arguments(s.Config)...), " "))
	if series != "" {
		output.Field(w, "series", "%s", series)
	}
	output.Field(w, "every", "%s", s.Every)
	if keep, err := archive.ParseKeep(s.Keep); err == nil {
		output.Field(w, "keep", "%s: %v", s.Keep, keep)
	} else { // a later release may know more policies
		output.Field(w, "keep", "%s", s.Keep)
	}
	if s.Grace != "" {
		output.Field(w, "grace", "%s of running time until an expired file is deleted", s.Grace)
	}
	if s.MaxLoss == backups.MaxLossOff {
		output.Field(w, "max loss", "off: only the moments of full backups can be restored")
	} else {
		output.Field(w, "max loss", "%s", s.MaxLoss)
		output.Field(w, "max pending", "%s", event.Bytes(s.MaxPending))
	}
	output.Field(w, "encrypt to", "%s", cmp.Or(strings.Join(s.Recipients, ", "), backups.None))
	if s.SSE != "" {
		output.Field(w, "s3 sse", "%s", strings.TrimSpace(s.SSE+" "+s.SSEKeyID))
	}
}
