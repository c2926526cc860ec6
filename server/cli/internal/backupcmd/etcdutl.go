package backupcmd

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Locator resolves dir, the value of --data-dir, to the path at which etcdutl creates the data directory.
type Locator func(env map[string]string, dir string) string

// Etcdutl returns the root command to use when muster is invoked as etcdutl. It omits muster's own commands, because
// some names, such as migrate, mean something else in etcdutl.
func Etcdutl(p *cmdline.Process, locate Locator) *cobra.Command {
	root := &cobra.Command{
		Use:   "etcdutl",
		Short: "Check or restore a snapshot file",
		Long: "This is muster under the name etcdutl. It checks snapshot files of muster and of etcd, and\n" +
			"restores them to a data directory for muster. As with etcd, the restored data is in the\n" +
			"subdirectory member, which may be moved into another data directory.",
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	snapshot := &cobra.Command{Use: "snapshot", Short: root.Short}
	snapshot.AddCommand(snapshotRestore(p, locate), snapshotStatusCommand(p, true))
	root.AddCommand(snapshot, &cobra.Command{
		Use:   "version",
		Short: "Print the version of etcd that muster implements, and that of muster",
		Args:  cmdline.NoArgs,
		Run: func(*cobra.Command, []string) {
			cmdline.Printf(p.Out, "etcdutl version: %s\nmuster version: %s\n", server.EtcdVersion, muster.Version)
		},
	})
	return root
}
