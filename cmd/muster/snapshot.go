package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/salvage"
	"github.com/musterhq/muster/internal/etcd/snapshot"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server"
)

func (a *app) snapshotCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save a backup of the cluster to a file, or check or restore such a file",
		Long: `A snapshot is a file with the whole contents of the store at one revision: a backup
of the cluster. It has etcd's format, so both ` + "`muster restore` and `etcdutl snapshot restore`" + `
create a new cluster from it. For regular backups, see ` + "`muster help backup`.",
	}
	cmd.AddCommand(a.snapshotRestoreCommand(), a.snapshotSaveCommand(), a.snapshotStatusCommand())
	return cmd
}

func (a *app) snapshotSaveCommand() *cobra.Command {
	var overwrite bool
	var dir string
	var stopped salvage.Options
	var cmd *cobra.Command
	cmd = a.serverCommand(&cobra.Command{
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
		Args: wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		start, file, save := time.Now(), args[0], a.saveSnapshot
		if file == "-" {
			save, s.Writer = a.streamSnapshot, a.err
		} else if err := checkSnapshotName(file, overwrite); err != nil {
			return err
		}
		switch s.local = cmd.Flags().Changed("data-dir"); {
		case s.local && cmd.Flags().Changed("endpoint"):
			return exit.Usagef("--data-dir and --endpoint can't be used together")
		case s.local:
			return a.saveStopped(context.WithoutCancel(ctx), s.output, dir, file, stopped)
		case stopped.SkipLost:
			return exit.Usagef("--skip-lost-entries needs --data-dir")
		}
		n, err := save(context.WithoutCancel(ctx), s, file) // --timeout limits only the time to connect
		if err != nil {
			return err
		}
		return s.print(map[string]any{"file": file, "bytes": n}, func(w io.Writer) {
			printf(w, "saved %s: %s in %s, checksum verified\n",
				describeFile(file, "to standard output"), event.Bytes(n), time.Since(start).Round(time.Millisecond))
		})
	})
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "replace FILE if it exists, once the new snapshot is complete and verified")
	cmd.Flags().StringVar(&dir, "data-dir", "", "read this data directory of a stopped member, even if it is damaged")
	cmd.Flags().BoolVar(&stopped.SkipLost, "skip-lost-entries", false,
		"with --data-dir: also apply the log entries after a lost one, although their results may then differ")
	return cmd
}

// checkSnapshotName returns an error if a snapshot may not be saved as file. An empty file, as from
// mktemp, may always be replaced.
func checkSnapshotName(file string, overwrite bool) error {
	switch info, err := os.Lstat(file); {
	case file == "":
		return exit.Usagef("the name of the file is empty")
	case err != nil: // creating the file reports any other error than a missing file
		return nil
	case !info.Mode().IsRegular():
		return exit.Usagef("%s exists already, and is not a regular file; choose another name, or - for standard output", file)
	case info.Size() > 0 && !overwrite:
		return exit.Usagef("%s exists already; choose another name, or add --overwrite", file)
	}
	return nil
}

// unsupportedExtensions lists the extensions of compressed formats that muster doesn't write.
var unsupportedExtensions = []string{".7z", ".br", ".bz2", ".lz4", ".lzma", ".tbz2", ".txz", ".xz"}

// saveSnapshot saves a snapshot to a file, and returns the size of the file.
func (a *app) saveSnapshot(ctx context.Context, s *session, file string) (n int64, err error) {
	a.warnUncompressed(file)
	conn, err := s.Dial(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	err = interruptible(ctx, func(ctx context.Context) error {
		return writeWhole(file, func(part string) (err error) {
			if n, err = snapshot.DownloadAs(ctx, conn, part, file, a.saveProgress()); err != nil {
				return client.ReadError(err)
			}
			return nil
		})
	})
	return n, err
}

// warnUncompressed prints a warning if the name of a snapshot stands for a format that muster doesn't write.
func (a *app) warnUncompressed(file string) {
	if ext := filepath.Ext(file); slices.Contains(unsupportedExtensions, strings.ToLower(ext)) {
		printf(a.err, "warning: muster doesn't write the format %s, so the file is not compressed; use .gz or .zst\n", ext)
	}
}

// writeWhole calls write with a temporary name beside file, and then renames the result. So an incomplete
// file is never taken for a backup.
func writeWhole(file string, write func(part string) error) error {
	part := file + ".part"
	err := write(part)
	if err == nil {
		err = os.Rename(part, file)
	}
	if err != nil {
		_ = os.Remove(part)
		return err
	}
	return fsys.SyncDir(fsys.OS, filepath.Dir(file))
}

var errSnapshotToTerminal = exit.Usagef("a snapshot can't be written to a terminal; give a file, or redirect the output")

// streamSnapshot writes a snapshot to standard output, and returns its size.
func (a *app) streamSnapshot(ctx context.Context, s *session, _ string) (int64, error) {
	if isTerminal(unchecked(a.out)) {
		return 0, errSnapshotToTerminal
	}
	conn, err := s.Dial(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	n, err := snapshot.Stream(ctx, conn, a.out, a.saveProgress())
	if _, fromServer := status.FromError(err); err != nil && fromServer {
		return n, client.ReadError(err)
	}
	return n, err
}

func (a *app) saveProgress() func(step string, percent int) {
	progress := a.newProgress()
	return func(step string, percent int) { progress("%s the snapshot: %d %%", step, percent) }
}

func (a *app) snapshotStatusCommand() *cobra.Command {
	var opt snapshot.Options
	var writeOut string
	cmd := &cobra.Command{
		Use:   "status FILE",
		Short: "Verify a snapshot, and show what it contains",
		Long: `Verify a snapshot, and show what it contains. The command unpacks the snapshot into a
temporary directory (TMPDIR), which needs as much free space as the plain snapshot has,
or twice as much unless FILE is the plain snapshot.

` + snapshotFileHelp,
		Args: wantArgs(1, 1),
	}
	out := a.newOutput(cmd.Flags())
	addReadFlags(cmd.Flags(), &opt)
	cmd.Flags().StringVarP(&writeOut, "write-out", "w", "table", "format of the output, as for etcdutl: table, simple, json or fields")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		printText := statusFormats[writeOut]
		if printText == nil {
			return exit.Usagef("--write-out %q: want table, simple, json or fields", writeOut)
		}
		var info snapshot.Info
		err := a.readSnapshot(cmd.Context(), args[0], func(ctx context.Context, r io.Reader) (err error) {
			info, err = snapshot.Describe(ctx, r, opt)
			return err
		})
		if err != nil {
			return err
		}
		s := server.SnapshotStatus{
			Hash: info.Hash.Sum, Revision: info.Revision, Compacted: info.Compacted,
			Keys: info.Keys, Versions: info.Versions, Bytes: info.Bytes,
		}
		return out.print(s, func(w io.Writer) { printText(w, s) })
	}
	return cmd
}

// statusFormats maps the values of --write-out to the functions that print them. Except in the table,
// the fields have the names and the order that scripts for etcdutl expect.
var statusFormats = map[string]func(io.Writer, server.SnapshotStatus){
	"table": func(w io.Writer, s server.SnapshotStatus) {
		table(w, []string{"HASH", "#REVISION", "#COMPACTED", "#KEYS", "#VERSIONS", "#SIZE"}, [][]string{{
			fmt.Sprintf("%08x", s.Hash), fmt.Sprint(s.Revision), fmt.Sprint(max(s.Compacted, 0)),
			fmt.Sprint(s.Keys), fmt.Sprint(s.Versions), event.Bytes(s.Bytes),
		}})
	},
	"simple": func(w io.Writer, s server.SnapshotStatus) {
		fmt.Fprintf(w, "%x, %d, %d, %s\n", s.Hash, s.Revision, s.Keys, event.Bytes(s.Bytes))
	},
	"json": func(w io.Writer, s server.SnapshotStatus) {
		fmt.Fprintf(w, `{"hash":%d,"revision":%d,"totalKey":%d,"totalSize":%d}`+"\n", s.Hash, s.Revision, s.Keys, s.Bytes)
	},
	"fields": func(w io.Writer, s server.SnapshotStatus) {
		fmt.Fprintf(w, "\"Hash\" : %d\n\"Revision\" : %d\n\"Keys\" : %d\n\"Size\" : %d\n", s.Hash, s.Revision, s.Keys, s.Bytes)
	},
}
