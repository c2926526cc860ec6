package main

import (
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/etcddata"
	"github.com/musterhq/muster/internal/etcd/snapshot"
)

// restoreEtcdDirectory runs `muster restore` for the data directory of a stopped etcd.
func (a *app) restoreEtcdDirectory(
	cmd *cobra.Command, out *output, from, dir string, opt snapshot.RestoreOptions, log *slog.Logger,
) error {
	r, err := etcddata.Import(cmd.Context(), from, dir, etcddata.ImportOptions{
		Node:          opt.Node,
		WALDir:        cmd.Flag("wal-dir").Value.String(),
		BumpRevision:  opt.BumpRevision,
		MarkCompacted: opt.MarkCompacted,
		Log:           log,
		FixedFounders: true,
	})
	if err != nil {
		return err
	}
	return out.print(r, func(w io.Writer) {
		printf(w, "Imported etcd's data into %s: member %s of the new cluster %q, with content %s.\n"+
			"etcd's files are unchanged. Start muster on this directory as usual.\n", r.Dir, r.Name, r.Cluster, r.Backup)
	})
}
