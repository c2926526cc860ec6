// Package snapshotcmd implements `muster snapshot`, and the same commands under the name etcdutl.
package snapshotcmd

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/restorecmd"
	"github.com/musterhq/muster/server/cli/internal/usage"
)

// Snapshot returns the command `muster snapshot`.
func Snapshot(p *process.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save, check, print, convert or restore a snapshot file",
		Long: `A snapshot is a file with the whole contents of the store at one revision.
By default it has etcd's format, so both ` + "`muster restore` and `etcdutl snapshot restore`" + `
create a new cluster from it. For regular backups, see ` + "`muster help backup`.\n\n" + usage.WhichCommand,
	}
	cmd.AddCommand(restorecmd.SnapshotRestore(p), saveCommand(p), convertCommand(p), statusCommand(p, "table"), printCommand(p))
	return cmd
}
