package backupcmd

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

func exportCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export FILE",
		Short: "Write any moment of the backups as a snapshot file that etcdutl takes",
		Long: `Write the state at a moment, by default the newest, as a snapshot in etcd's format. The file
is not encrypted. With --from, the command needs no cluster.

FILE is written as by ` + "`muster snapshot save`" + `: its extension selects a compression, and - is
standard output. etcdutl reads only the plain file. --temp-dir needs room for up to four
times the size of all keys and values.`,
	}
	source := newSource(p, cmd.Flags()).WithKeys().WithMoment().WithScratch()
	overwrite := cmd.Flags().Bool("overwrite", false,
		"replace FILE if it exists, once the new snapshot is complete and verified")
	return sourceCommand(source, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		result := exportResult{File: args[0]}
		if err := checkOutput(p, s.Printer, result.File, *overwrite); err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Dir(result.File)); err != nil && result.File != "-" { // before the long work, not after it
			return err
		}
		err := cmdline.Interruptible(ctx, func(ctx context.Context) error {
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
			cmdline.Field(w, "exported", "%s: %s",
				describeSnapshot(result.File, "to standard output"), units.Bytes(result.Bytes))
		}), cmdline.IfMissing(result.Missing))
	})
}

// exportResult is the result of `muster backup export`.
type exportResult struct {
	File  string `json:"file"`
	Bytes int64  `json:"bytes"`
	RestorePoint
}

// export writes the restore point that source selects to result.File as a snapshot, and fills in the rest of result.
func export(ctx context.Context, p *cmdline.Process, source *Source, result *exportResult) error {
	defer p.ShowElapsed("saving")()
	return source.WithStore(ctx, nil, func(store *kv.Store, point RestorePoint) error {
		result.RestorePoint = point
		endsEncrypted, err := source.Series.EndsEncrypted(ctx, source.Target, source.Keys != nil)
		if err != nil {
			return err
		}
		note := snapshot.Note{Doubt: point.Missing, HadBackups: true, EncryptedBackups: point.Encrypted || endsEncrypted}
		note.Safeguards, err = archive.ReadSafeguards(ctx, source.Target, source.Series, source.Config, readOptions(p), source.warn)
		if err != nil {
			return err
		}
		result.Bytes, err = saveSnapshotFile(ctx, p, store, result.File, snapshot.Etcd, note)
		return err
	})
}
