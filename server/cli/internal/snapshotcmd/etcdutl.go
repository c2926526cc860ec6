package snapshotcmd

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/restorecmd"
	"github.com/musterhq/muster/server/cli/internal/usage"
)

// Etcdutl returns the root command to use when muster is invoked as etcdutl. It omits muster's own commands, because
// some names, such as migrate, mean something else in etcdutl.
func Etcdutl(p *process.Process) *cobra.Command {
	root := &cobra.Command{
		Use:   "etcdutl",
		Short: "Check or restore a snapshot file",
		Long: "This is muster under the name etcdutl. It checks snapshot files of muster and of etcd, and\n" +
			"restores them to a data directory for muster.",
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	snapshot := &cobra.Command{Use: "snapshot", Short: root.Short}
	snapshot.AddCommand(restorecmd.SnapshotRestore(p), statusCommand(p, "simple"))
	root.AddCommand(snapshot, &cobra.Command{
		Use:   "version",
		Short: "Print the version of etcd that muster implements, and that of muster",
		Args:  usage.NoArgs,
		Run: func(*cobra.Command, []string) {
			output.Printf(p.Out, "etcdutl version: %s\nmuster version: %s\n", server.EtcdVersion, muster.Version)
		},
	})
	return root
}
