package snapshotcmd

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/snapshotfile"
	"github.com/musterhq/muster/server/cli/internal/usage"
	"github.com/musterhq/muster/server/internal/salvage"
	"github.com/musterhq/muster/server/internal/snapshot"
)

func saveCommand(p *process.Process) *cobra.Command {
	var overwrite bool
	var dir string
	var stopped salvage.Options
	var cmd *cobra.Command
	cmd = session.ServerCommand(p, &cobra.Command{
		Use:   "save FILE",
		Short: "Save a snapshot of a running or stopped member to a new file",
		Long: `Save a snapshot of a running member to FILE. The snapshot has all writes that this
member has applied, so use a member that is up to date. The data is written to
FILE.part first, and renamed when it is complete and verified. A FILE that exists and
is not empty is replaced only with --overwrite.

If FILE ends in .gz, .zst, .zip, .tar, .tar.gz or .tar.zst, it gets that format. If FILE
is -, the plain snapshot goes to standard output; keep it only if the exit code is 0.

The member prepares the file on its own disk, where it needs up to three times the size
of all keys and values. A member that is short of space streams the snapshot instead,
which is slower and needs no space.

With --data-dir, the command reads the data directory of a stopped member instead, and
changes nothing in it. If files are damaged, it saves the newest state that is intact,
and lists the revisions, log entries and keys that are missing. It prepares the file
beside FILE, where it needs up to five times the size of all keys and values.`,
		Args: usage.Args(1, 1),
	}, func(ctx context.Context, s *session.Session, args []string) error {
		start, file, save := time.Now(), args[0], saveSnapshot
		if file == "-" {
			save, s.Writer = streamSnapshot, p.Err
		} else if err := snapshotfile.CheckName(file, overwrite); err != nil {
			return err
		}
		switch s.Local = cmd.Flags().Changed("data-dir"); {
		case s.Local && cmd.Flags().Changed("endpoint"):
			return exit.Usagef("--data-dir and --endpoint can't be used together")
		case s.Local:
			return saveStopped(context.WithoutCancel(ctx), p, s.Printer, dir, file, stopped)
		case stopped.SkipLost:
			return exit.Usagef("--skip-lost-entries needs --data-dir")
		}
		n, err := save(context.WithoutCancel(ctx), p, s, file) // --timeout limits only the time to connect
		if err != nil {
			return err
		}
		return s.Print(map[string]any{"file": file, "bytes": n}, func(w io.Writer) {
			output.Printf(w, "saved %s: %s in %s, checksum verified\n",
				snapshotfile.Describe(file, "to standard output"), event.Bytes(n),
				time.Since(start).Round(time.Millisecond))
		})
	})
	cmd.Flags().BoolVar(&overwrite, "overwrite", false,
		"replace FILE if it exists, once the new snapshot is complete and verified")
	cmd.Flags().StringVar(&dir, "data-dir", "", "read this data directory of a stopped member, even if it is damaged")
	cmd.Flags().BoolVar(&stopped.SkipLost, "skip-lost-entries", false,
		"with --data-dir: also apply the log entries after a lost one, although their results may then differ")
	return cmd
}

// saveSnapshot saves a snapshot to a file, and returns the size of the file.
func saveSnapshot(ctx context.Context, p *process.Process, s *session.Session, file string) (n int64, err error) {
	snapshotfile.WarnUncompressed(p, file)
	conn, err := s.Dial(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	err = process.Interruptible(ctx, func(ctx context.Context) error {
		return snapshotfile.WriteWhole(file, func(part string) (err error) {
			if n, err = snapshot.DownloadAs(ctx, conn, part, file, saveProgress(p)); err != nil {
				return client.ReadError(err)
			}
			return nil
		})
	})
	return n, err
}

// streamSnapshot writes a snapshot to standard output, and returns its size.
func streamSnapshot(ctx context.Context, p *process.Process, s *session.Session, _ string) (int64, error) {
	if process.IsTerminal(process.Unchecked(p.Out)) {
		return 0, snapshotfile.ErrTerminal
	}
	conn, err := s.Dial(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	n, err := snapshot.Stream(ctx, conn, p.Out, saveProgress(p))
	if _, fromServer := status.FromError(err); err != nil && fromServer {
		return n, client.ReadError(err)
	}
	return n, err
}

func saveProgress(p *process.Process) func(step string, percent int) {
	progress := p.NewProgress()
	return func(step string, percent int) { progress("%s the snapshot: %d %%", step, percent) }
}
