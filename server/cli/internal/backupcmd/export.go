package backupcmd

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/cli/internal/backupsource"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/snapshotfile"
	"github.com/musterhq/muster/server/cli/internal/usage"
	"github.com/musterhq/muster/server/internal/snapshot"
)

func exportCommand(p *process.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export FILE",
		Short: "Write any moment of the backups as a snapshot file that etcdutl takes",
		Long: `Write the state at a moment, by default the newest, as a snapshot in etcd's format. The file
is not encrypted. With --from, the command needs no cluster.

FILE is written as by ` + "`muster snapshot save`" + `: its extension selects a compression, and - is
standard output. etcdutl reads only the plain file. --temp-dir needs room for up to four
times the size of all keys and values.`,
		Args: usage.Args(1, 1),
	}
	source := backupsource.New(p, cmd.Flags()).WithKeys().WithMoment().WithScratch()
	overwrite := cmd.Flags().Bool("overwrite", false,
		"replace FILE if it exists, once the new snapshot is complete and verified")
	return sourceCommand(source, cmd, func(ctx context.Context, s *session.Session, args []string) error {
		result := exportResult{File: args[0]}
		if result.File == "-" {
			if s.Writer = p.Err; process.IsTerminal(process.Unchecked(p.Out)) {
				return snapshotfile.ErrTerminal
			}
		} else if err := snapshotfile.CheckName(result.File, *overwrite); err != nil {
			return err
		} else if _, err := os.Stat(filepath.Dir(result.File)); err != nil { // before the long work, not after it
			return err
		}
		snapshotfile.WarnUncompressed(p, result.File)
		err := process.Interruptible(ctx, func(ctx context.Context) error {
			if err := source.Open(ctx, s); err != nil {
				return err
			}
			if !source.Direct() {
				if err := source.AwaitLatest(ctx, s); err != nil {
					return err
				}
			}
			return export(ctx, p, source, &result)
		})
		if err != nil {
			return err
		}
		return cmp.Or(s.Print(result, func(w io.Writer) {
			result.Print(w)
			output.Field(w, "exported", "%s: %s",
				snapshotfile.Describe(result.File, "to standard output"), event.Bytes(result.Bytes))
		}), exit.IfMissing(result.Missing))
	})
}

// exportResult is the result of `muster backup export`.
type exportResult struct {
	File  string `json:"file"`
	Bytes int64  `json:"bytes"`
	backupsource.RestorePoint
}

// export writes the restore point that source selects to result.File as a snapshot, and fills in the rest of result.
func export(ctx context.Context, p *process.Process, source *backupsource.Source, result *exportResult) error {
	defer p.ShowElapsed("saving")()
	return source.WithStore(ctx, nil, func(store *kv.Store, point backupsource.RestorePoint) (err error) {
		result.RestorePoint = point
		result.Bytes, err = snapshotfile.Save(ctx, p, store, result.File, snapshot.Etcd)
		return err
	})
}
