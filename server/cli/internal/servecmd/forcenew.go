package servecmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// forcedFile exists in the data directory if the last start had --force-new-cluster.
const forcedFile = "force-new-cluster"

// forceNewCluster applies etcd's --force-new-cluster flag, whose value is force, before the node starts. It returns a
// warning to log, or "".
//
// The flag is ignored if the previous start also had it. etcd instead drops the other members on every start, so a flag
// forgotten in a unit file splits the cluster once members are added again.
func forceNewCluster(
	ctx context.Context, p *cmdline.Process, flags *serveflags.Flags, force bool,
) (warning string, err error) {
	node := &flags.Server.Node
	dir := node.DataDir
	if err := snapshot.CheckServer(ctx, dir); err != nil {
		return "", err
	}
	marker := filepath.Join(dir, forcedFile)
	switch _, err := os.Lstat(marker); {
	case err != nil && !force:
		return "", nil
	case !force:
		return "", os.Remove(marker)
	case err == nil && !recovery.LastStart(dir).IsZero(): // zero: the previous start was refused or interrupted
		return fmt.Sprintf("--force-new-cluster has no effect, because the previous start had it too: remove the flag. "+
			"To give up the other members again, stop this one and run `muster recover force-new --data-dir %s`", dir), nil
	}
	flags.EtcdForceNew = true
	if takeover.LacksNode(dir) {
		return "", nil // the start is refused, and the flag must still act when the node's files have been added
	}
	if takeover.KeepsNode(dir) { // otherwise there is no cluster yet, or its data is about to be moved away
		stored, err := muster.Inspect(dir)
		switch {
		case err != nil:
			return "", err
		case stored.Name != node.Name && slices.ContainsFunc(stored.Members, func(m cluster.Member) bool {
			return m.Name == node.Name && m.ID != stored.ID
		}):
			return "", fmt.Errorf("%w: --force-new-cluster: %s belongs to the member %q, and %q is another member; "+
				"to keep the data in this directory, set --name %s", muster.ErrData, dir, stored.Name, node.Name, wording.ShellQuote(stored.Name))
		case !stored.ClusterID.IsZero():
			if warning, err = reform(ctx, p, flags, &stored); err != nil {
				return "", err
			}
		}
	}
	// Record that --force-new-cluster was applied, so that the next start ignores the flag. After a crash before this
	// point, the flag is applied again. That is harmless, because no member can have been added yet.
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return warning, fsys.WriteFile(fsys.OS, marker, func(fsys.File) error { return nil })
}

// reform turns a stopped member into a single-member cluster. It refuses if the other members could keep serving, which
// would split the cluster.
func reform(
	ctx context.Context, p *cmdline.Process, flags *serveflags.Flags, stored *muster.Inspection,
) (warning string, err error) {
	if cause := recovercmd.WhySplit(ctx, p.Network, stored); cause != "" {
		return "", cmdline.WithHint(cmdline.Usagef("--force-new-cluster would split the cluster, because %s", cause),
			"Start this member without the flag, or stop the others first. `muster why` explains what the cluster waits for.")
	}
	r, err := snapshot.Recover(ctx, stored.Dir, muster.RecoverOptions{}, func(member *muster.Inspection) error {
		if c := recovercmd.CompareBackups(ctx, member, flags, recovercmd.DefaultTimeout); c.IsWarning() {
			c.Print(p.Err)
		}
		return nil
	})
	if err != nil {
		return "", cmdline.WithHint(fmt.Errorf("--force-new-cluster: %w", err),
			fmt.Sprintf("`muster recover force-new --data-dir %s` shows what this member holds, and has more options.",
				stored.Dir))
	}
	return fmt.Sprintf("--force-new-cluster has made this member the only one, and given up %s; remove the flag",
		units.Count(len(r.Lost), "other member")), nil
}
