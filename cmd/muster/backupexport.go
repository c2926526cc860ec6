package main

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/snapshot"
	"github.com/musterhq/muster/kv"
)

func (a *app) backupExportCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export FILE",
		Short: "Write any moment of the backups as a snapshot file that etcdutl takes",
		Long: `Write the state at a moment, by default the newest, as a snapshot in etcd's format. The file
is not encrypted. With --from, the command needs no cluster.

FILE is written as by ` + "`muster snapshot save`" + `: its extension selects a compression, and - is
standard output. etcdutl reads only the plain file. --temp-dir needs room for up to four
times the size of all keys and values.`,
		Args: wantArgs(1, 1),
	}
	source := a.newBackupSource(cmd.Flags()).withKeys().withMoment().withScratch()
	overwrite := cmd.Flags().Bool("overwrite", false, "replace FILE if it exists, once the new snapshot is complete and verified")
	return a.longBackupCommand(cmd, func(ctx context.Context, s *session, args []string) error {
		s.local = source.direct()
		if err := source.parse(); err != nil {
			return err
		}
		result := exported{File: args[0]}
		if result.File == "-" {
			if s.Writer = a.err; isTerminal(unchecked(a.out)) {
				return errSnapshotToTerminal
			}
		} else if err := checkSnapshotName(result.File, *overwrite); err != nil {
			return err
		} else if _, err := os.Stat(filepath.Dir(result.File)); err != nil { // before the long work, not after it
			return err
		}
		a.warnUncompressed(result.File)
		defer source.close()
		err := interruptible(ctx, func(ctx context.Context) error {
			if err := source.open(ctx, s); err != nil {
				return err
			}
			if !source.direct() {
				if err := source.awaitMoment(ctx, s); err != nil {
					return err
				}
			}
			return source.inScratch(func(scratch string) error { return a.export(ctx, source, scratch, &result) })
		})
		if err != nil {
			return err
		}
		return s.print(result, func(w io.Writer) {
			result.print(w)
			printField(w, "exported", "%s: %s", describeFile(result.File, "to standard output"), event.Bytes(result.Bytes))
		})
	})
}

// exported is the result of `muster backup export`.
type exported struct {
	File  string `json:"file"`
	Bytes int64  `json:"bytes"`
	restorePoint
}

// export writes the moment of source to result.File, and completes result.
func (a *app) export(ctx context.Context, source *backupSource, scratch string, result *exported) (err error) {
	var dir string
	if dir, result.restorePoint, err = source.extract(ctx, scratch, nil); err != nil {
		return err
	}
	step := a.newStepProgress()
	progress := func(percent int) { step("preparing the snapshot: %d %%", percent) }
	return kv.EditImage(vfs.Default, dir, func(store *kv.Store, _ uint64) error {
		if result.File == "-" {
			prepared := func(size int64) { result.Bytes = size }
			return snapshot.Save(ctx, a.out, store, snapshot.SaveOptions{Progress: progress, Prepared: prepared})
		}
		return writeWhole(result.File, func(part string) (err error) {
			result.Bytes, err = snapshot.SaveAs(ctx, store, part, result.File, progress)
			return err
		})
	})
}
