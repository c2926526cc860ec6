package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/internal/wait"
)

func (s *session) backups() backups.Client { return backups.Client{Admin: &s.Client.Client} }

// backupStatus returns the status of the backups. The request ends after --timeout.
func (s *session) backupStatus(ctx context.Context) (backups.Status, error) {
	ctx, cancel := s.Timeout(ctx)
	defer cancel()
	return s.backups().Status(ctx)
}

func (a *app) backupCommand() *cobra.Command {
	cmd := commandGroup("backup", "Let the cluster back itself up, check the backups, or undo a mistake",
		a.backupSetCommand(), a.backupOffCommand(), a.backupKeygenCommand(), a.backupStatusCommand(),
		a.backupNowCommand(), a.backupListCommand(), a.backupVerifyCommand(), a.backupDismissCommand(),
		a.backupExportCommand(), a.backupUndoCommand())
	cmd.Long = `Backups are a setting of the cluster. One member writes full backups to a target, which is
a directory or an S3 bucket, verifies them, and ships all changes between them.

  muster backup set --to s3://bucket/prefix        switch backups on
  muster backup status                             check them
  muster backup undo --prefix /app/ --at 10:04     bring some keys back in the running cluster
  muster restore --from s3://bucket/prefix         create a new cluster

For a single file with the current state, see ` + "`muster help snapshot`."
	return cmd
}

// longBackupCommand is like serverCommand, but --timeout does not end the context of run.
func (a *app) longBackupCommand(cmd *cobra.Command, run func(context.Context, *session, []string) error) *cobra.Command {
	return a.serverCommand(cmd, func(_ context.Context, s *session, args []string) error { return run(cmd.Context(), s, args) })
}

func (a *app) backupStatusCommand() *cobra.Command {
	return a.serverCommand(&cobra.Command{
		Use:   "status",
		Short: "Show the settings, the newest backup and any problems",
		Long: `Show the settings, the newest backup and any problems. The exit code is 0 only if backups
are on, a full backup was verified, and there is no problem.`,
		Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		st, err := s.backups().Status(ctx)
		if err != nil {
			return err
		}
		return errors.Join(s.print(st, func(w io.Writer) { printBackupStatus(w, st) }), backupError(st))
	})
}

// backupError returns an error unless the backups are in order.
func backupError(st backups.Status) error {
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

// printField prints a line with a name and a value.
func printField(w io.Writer, name, format string, args ...any) {
	printf(w, "%-12s %s\n", name, fmt.Sprintf(format, args...))
}

func printBackupStatus(w io.Writer, st backups.Status) {
	if !st.On {
		printField(w, "backups", "off")
		if st.Settings.Location != "" {
			printField(w, "last target", "%s", st.Settings.Location)
		}
		printBackupProblems(w, st)
		return
	}
	if st.Configured {
		printField(w, "backups", "on, as set in a member's configuration")
	} else {
		printField(w, "backups", "on")
	}
	printBackupSettings(w, st.Settings, st.Series)
	printField(w, "uploader", "%s", dash(st.Member))
	if f := st.LastFull; f != nil {
		printField(w, "last full", "%s, revision %d, %s, taken by %s", describeTime(f.Time), f.Revision, event.Bytes(f.Bytes), f.Member)
		printField(w, "checked", "%s", f.Checked)
	} else {
		printField(w, "last full", "none yet")
	}
	if !st.NextFull.IsZero() {
		printField(w, "next full", "%s", describeTime(st.NextFull))
	}
	if p := st.Shipped; p != nil {
		printField(w, "shipped", "up to %s, revision %d; %s pending", describeTime(p.Time), p.Revision, event.Bytes(st.PendingBytes))
	}
	if st.Work != nil {
		printField(w, "activity", "%s: %d %%", st.Work.What, st.Work.Percent)
	}
	printBackupProblems(w, st)
}

// printBackupProblems prints the notes and the problems of a status.
func printBackupProblems(w io.Writer, st backups.Status) {
	for _, note := range st.Notes {
		fmt.Fprintln(w, wrapped("note         ", "             ", note))
	}
	var reasons []event.Reason
	for _, p := range st.Problems {
		reasons = append(reasons, event.Reason{Text: p.Text, WayOut: p.Next})
	}
	if len(reasons) > 0 {
		printReasons(w, reasons)
	}
}

// describeTime returns a time in the local zone, and how far it is from now.
func describeTime(t time.Time) string {
	text, ago := listedTime(t), time.Since(t).Round(time.Second)
	if ago < 0 {
		return fmt.Sprintf("%s (in %v)", text, -ago)
	}
	return fmt.Sprintf("%s (%v ago)", text, ago)
}

func (a *app) backupOffCommand() *cobra.Command {
	return a.serverCommand(&cobra.Command{
		Use: "off", Short: "Stop taking backups; the files on the target stay", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error { return s.printDone(s.backups().Off(ctx)) })
}

func (a *app) backupDismissCommand() *cobra.Command {
	return a.serverCommand(&cobra.Command{
		Use: "dismiss", Short: "Stop reporting the files that are now known to be damaged or missing", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error { return s.printDone(s.backups().Dismiss(ctx)) })
}

func (a *app) backupNowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "now",
		Short: "Take a full backup, and wait until it is verified",
		Long: `Take a full backup, and wait until it is verified. The cluster does the work, so you may
interrupt this command. --timeout limits each request, not the backup.`,
		Args: noArgs,
	}
	noWait := cmd.Flags().Bool("no-wait", false, "return as soon as the backup is requested")
	return a.serverCommand(cmd, func(ctx context.Context, s *session, _ []string) error {
		request, err := s.backups().Now(ctx)
		if err != nil {
			return err
		}
		result := struct {
			Done    string        `json:"done"`
			Request uint64        `json:"request"`
			Full    *backups.Full `json:"full,omitempty"`
		}{Done: "a full backup was requested; `muster backup status` shows its progress", Request: request}
		if !*noWait {
			st, err := a.awaitBackupJob(cmd.Context(), s, request, func(st backups.Status) backups.Job { return st.NowJob })
			if err != nil {
				return err
			}
			if st.NowJob.Error != "" {
				return fmt.Errorf("the backup failed: %s", st.NowJob.Error)
			}
			result.Done, result.Full = st.NowJob.Result, st.LastFull
		}
		return s.print(result, func(w io.Writer) { printf(w, "%s\n", result.Done) })
	})
}

const (
	// backupPollInterval is the time between two requests of a command that waits for the cluster.
	backupPollInterval = 100 * time.Millisecond
	// maxBackupSilence is the time without any status after which such a command gives up.
	maxBackupSilence = time.Minute
)

// awaitBackupJob prints the progress until the job has ended for a request, and returns the status then.
func (a *app) awaitBackupJob(
	ctx context.Context, s *session, request uint64, job func(backups.Status) backups.Job,
) (backups.Status, error) {
	reader, progress := backups.Client{Admin: s.Reader()}, a.newStepProgress()
	for responded := time.Now(); ; {
		limited, cancel := s.Timeout(ctx)
		st, err := reader.Status(limited)
		cancel()
		switch {
		case err != nil && time.Since(responded) > maxBackupSilence:
			return st, &exit.Error{
				Err:  fmt.Errorf("gave up waiting: %w", err),
				Code: exit.Unknown,
				Hint: "The cluster keeps the request. Check with `muster backup status`.",
			}
		case err != nil:
			progress("still trying: %v", err)
		case job(st).Done >= request:
			return st, nil
		case st.Work != nil:
			progress("%s: %d %%", st.Work.What, st.Work.Percent)
		case len(st.Problems) > 0:
			progress("waiting: %s", st.Problems[0].Text)
		default:
			progress("waiting for the uploading member")
		}
		if err == nil {
			responded = time.Now()
		}
		if err := wait.Sleep(ctx, backupPollInterval); err != nil {
			return st, err
		}
	}
}
