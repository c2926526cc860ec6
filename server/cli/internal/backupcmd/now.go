package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func nowCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "now",
		Short: "Take a full backup, and wait until it is verified",
		Long: `Take a full backup, and wait until it is verified. The cluster does the work, so you may
interrupt this command. --timeout limits each request, not the backup. If the target
stops responding, the backup fails, usually within a minute. If nothing has changed since
the last full backup, that file is read back instead.

If the cluster can't write, the member that responds backs up its own data, and this
command must keep running. It exits with 8 unless a quorum confirms that data as current.`,
	}
	noWait := cmd.Flags().Bool("no-wait", false, "return as soon as the backup is requested")
	return client.ServerCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		request, err := s.Backups().Now(ctx)
		if err != nil {
			if st, _ := s.BackupStatus(cmd.Context()); st.ReadOnly {
				return saveAlone(cmd.Context(), p, s)
			}
			return err
		}
		result := struct {
			Done    string        `json:"done"`
			Request uint64        `json:"request"`
			Full    *backups.Full `json:"full,omitempty"`
		}{Done: "a full backup was requested; `muster backup status` shows its progress", Request: request}
		if !*noWait {
			st, err := awaitJob(cmd.Context(), p, s, request, func(st backups.Status) backups.Job { return st.NowJob })
			if errors.Is(err, errReadOnly) {
				return saveAlone(cmd.Context(), p, s)
			} else if err != nil {
				return err
			}
			if st.NowJob.Error != "" {
				return fmt.Errorf("the backup failed: %s", st.NowJob.Error)
			}
			result.Done, result.Full = st.NowJob.Result, st.LastFull
		}
		return s.Print(result, func(w io.Writer) { cmdline.Printf(w, "%s\n", result.Done) })
	})
}

// saveAlone asks a single member to take a full backup by itself.
func saveAlone(ctx context.Context, p *cmdline.Process, s *client.Session) error {
	cmdline.Printf(p.Err, "The cluster can't write, so one member backs up its own data.\n")
	saved, err := backups.Client{Admin: s.Reader()}.Save(ctx)
	if err == nil {
		err = s.Print(saved, func(w io.Writer) { cmdline.Printf(w, "%s\n", saved.Done) })
	}
	if err != nil || len(saved.Missing) == 0 {
		return err
	}
	return &cmdline.ExitError{
		Err:  errors.New("the backup may lack " + strings.Join(saved.Missing, "; ")),
		Code: cmdline.ExitIncomplete,
		Hint: "To include the unconfirmed end of a member's log, stop it and run `muster snapshot save FILE --data-dir DIR`.",
	}
}

var errReadOnly = errors.New("the cluster can't write, so it can't finish the request")

const (
	// maxReadOnly is how long a command waits for a cluster that can't write. That is enough for an election.
	maxReadOnly = 10 * time.Second
	// pollInterval is the time between two requests of a command that waits for the cluster.
	pollInterval = 100 * time.Millisecond
	// maxSilence is how long a waiting command goes without a status response before it gives up.
	maxSilence = time.Minute
)

// awaitJob polls the backup status, printing progress, until the request with the given number has finished. It returns
// the final status. The job function selects which of the status's jobs to watch.
func awaitJob(
	ctx context.Context, p *cmdline.Process, s *client.Session, request uint64, job func(backups.Status) backups.Job,
) (backups.Status, error) {
	reader, progress := backups.Client{Admin: s.Reader()}, p.NewProgress()
	for responded, writable := time.Now(), time.Now(); ; {
		st, err := s.WithTimeout(ctx, reader.Status)
		switch {
		case err != nil && time.Since(responded) > maxSilence:
			return st, &cmdline.ExitError{
				Err:  fmt.Errorf("gave up waiting: %w", err),
				Code: cmdline.ExitUnknown,
				Hint: "The cluster keeps the request. Check with `muster backup status`.",
			}
		case err != nil:
			progress("still trying: %v", err)
		case job(st).Done >= request:
			return st, nil
		case st.ReadOnly && time.Since(writable) > maxReadOnly:
			return st, cmdline.WithHint(errReadOnly, "`muster why` names the cause.")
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
		if !st.ReadOnly {
			writable = time.Now()
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return st, err
		}
	}
}
