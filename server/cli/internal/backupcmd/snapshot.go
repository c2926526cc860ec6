package backupcmd

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Snapshot returns the command `muster snapshot`.
func Snapshot(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save, check, print, convert or restore a snapshot file",
		Long: `A snapshot is a file with the whole contents of the store at one revision.
By default it has etcd's format, so both ` + "`muster restore` and `etcdutl snapshot restore`" + `
create a new cluster from it. For regular backups, see ` + "`muster help backup`" + `.

The commands save, status, print and restore also work for a Go program that embeds the
library; see docs/library/backup.md.

` + cmdline.WhichCommand,
	}
	cmd.AddCommand(snapshotRestore(p, nil), saveCommand(p), convertCommand(p), snapshotStatusCommand(p, false), printCommand(p))
	return cmd
}
