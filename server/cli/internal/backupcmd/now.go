package backupcmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/usage"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func nowCommand(p *process.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "now",
		Short: "Take a full backup, and wait until it is verified",
		Long: `Take a full backup, and wait until it is verified. The cluster does the work, so you may
interrupt this command. --timeout limits each request, not the backup. If the target
stops responding, the backup fails, usually within a minute.`,
		Args: usage.NoArgs,
	}
	noWait := cmd.Flags().Bool("no-wait", false, "return as soon as the backup is requested")
	return session.ServerCommand(p, cmd, func(ctx context.Context, s *session.Session, _ []string) error {
		request, err := s.Backups().Now(ctx)
		if err != nil {
			return err
		}
		result := struct {
			Done    string        `json:"done"`
			Request uint64        `json:"request"`
			Full    *backups.Full `json:"full,omitempty"`
		}{Done: "a full backup was requested; `muster backup status` shows its progress", Request: request}
		if !*noWait {
			st, err := awaitJob(cmd.Context(), p, s, request, func(st backups.Status) backups.Job { return st.NowJob })
			if err != nil {
				return err
			}
			if st.NowJob.Error != "" {
				return fmt.Errorf("the backup failed: %s", st.NowJob.Error)
			}
			result.Done, result.Full = st.NowJob.Result, st.LastFull
		}
		return s.Print(result, func(w io.Writer) { output.Printf(w, "%s\n", result.Done) })
	})
}

const (
	// pollInterval is the time between two requests of a command that waits for the cluster.
	pollInterval = 100 * time.Millisecond
	// maxSilence is the time without any status after which such a command gives up.
	maxSilence = time.Minute
)

// awaitJob polls the backup status and prints the progress, until the cluster has finished the request with the given
// number. job selects the part of the status that tracks such requests. awaitJob returns the final status.
func awaitJob(
	ctx context.Context, p *process.Process, s *session.Session, request uint64, job func(backups.Status) backups.Job,
) (backups.Status, error) {
	reader, progress := backups.Client{Admin: s.Reader()}, p.NewStepProgress()
	for responded := time.Now(); ; {
		limited, cancel := s.Timeout(ctx)
		st, err := reader.Status(limited)
		cancel()
		switch {
		case err != nil && time.Since(responded) > maxSilence:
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
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return st, err
		}
	}
}
