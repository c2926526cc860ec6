package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/snapshot"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server"
)

func (a *app) snapshotCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save a backup of the cluster to a file, or check such a file",
		Long: `A snapshot is a file with the whole contents of the store at one revision: a backup
of the cluster. It has etcd's format, so both ` + "`muster restore` and `etcdutl snapshot restore`" + `
create a new cluster from it.`,
	}
	cmd.AddCommand(a.snapshotSaveCommand(), a.snapshotStatusCommand())
	return cmd
}

func (a *app) snapshotSaveCommand() *cobra.Command {
	return a.serverCommand(&cobra.Command{
		Use:   "save FILE",
		Short: "Save a snapshot of a running member to a new file",
		Long: `Save a snapshot of a running member to FILE, which must not exist. The snapshot has
all writes that this member has applied, so use a member that is up to date. The data
is written to FILE.part first, and renamed when it is complete and verified.

The member prepares the file on its own disk, where it needs up to three times the size
of all keys and values.`,
		Args: wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		start := time.Now()
		n, err := a.saveSnapshot(context.WithoutCancel(ctx), s, args[0])
		if err != nil {
			return err
		}
		return s.print(map[string]any{"file": args[0], "bytes": n}, func(w io.Writer) {
			fmt.Fprintf(w, "saved %s: %s in %s, checksum verified\n", args[0], event.Bytes(n), time.Since(start).Round(time.Millisecond))
		})
	})
}

// saveSnapshot saves a snapshot to a file. The flag --timeout limits only the time to connect.
func (a *app) saveSnapshot(ctx context.Context, s *session, file string) (n int64, err error) {
	if _, err := os.Lstat(file); err == nil {
		return 0, exit.Usagef("%s exists already; choose another name", file)
	}
	conn, err := s.Dial(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	part := file + ".part"
	defer func() {
		if err != nil {
			_ = os.Remove(part)
		}
	}()
	progress := a.newProgress()
	n, err = snapshot.Download(ctx, conn, part, func(step string, percent int) {
		progress("%s the snapshot: %d %%", step, percent)
	})
	if err != nil {
		return n, client.ReadError(err)
	}
	// The file gets its name only now, so that an incomplete one is never taken for a backup.
	if err := os.Rename(part, file); err != nil {
		return n, err
	}
	return n, fsys.SyncDir(fsys.OS, filepath.Dir(file))
}

func (a *app) snapshotStatusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status FILE",
		Short: "Verify a snapshot, and show what it contains",
		Long: `Verify a snapshot, and show what it contains. The command unpacks the snapshot into a
temporary directory (TMPDIR), which needs as much free space as the file has.`,
		Args: wantArgs(1, 1),
	}
	out := a.newOutput(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := server.InspectSnapshot(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		return out.print(s, func(w io.Writer) {
			table(w, []string{"HASH", "#REVISION", "#COMPACTED", "#KEYS", "#VERSIONS", "#SIZE"}, [][]string{{
				fmt.Sprintf("%08x", s.Hash), fmt.Sprint(s.Revision), fmt.Sprint(max(s.Compacted, 0)),
				fmt.Sprint(s.Keys), fmt.Sprint(s.Versions), event.Bytes(s.Bytes),
			}})
		})
	}
	return cmd
}
