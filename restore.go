package muster

import (
	"cmp"
	"context"
	"net"
	"os"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
)

// Restoration is the result of [RestoreFrom] and [RestoreWithFeatures].
type Restoration struct {
	Dir       string            `json:"dir"`
	Name      string            `json:"name"`
	ID        cluster.NodeID    `json:"id"`
	Cluster   string            `json:"cluster"`
	ClusterID cluster.ClusterID `json:"cluster_id"`      // applies if no other node is restored
	Index     uint64            `json:"index"`           // at which the log begins
	Backup    string            `json:"backup"`          // equal on nodes that can found a cluster together
	Doubt     string            `json:"doubt,omitempty"` // see BackupInfo.Doubt; only RestoreFrom sets it
}

// RestoreOptions are the options of [RestoreFrom] and [RestoreWithFeatures]. The zero value is valid.
type RestoreOptions struct {
	Name    string // name of the member; must equal Config.Name. Default: the host name
	Cluster string // name of the new cluster, as in Config. Default "muster", or with RestoreFrom the old name

	// Source identifies the snapshot's content, for example by a checksum. Only nodes with the same Source can found a
	// cluster together, so equal values must mean equal states. Default: a checksum of the files that the callback
	// writes. Set Source if those files aren't byte-for-byte reproducible.
	Source string
	// Seeds is a comma-separated list of the peer addresses of all nodes in the new cluster. The node uses it if it is
	// started with neither Config.Seeds nor Config.Discovery. It then won't found a cluster alone, even with
	// Config.Single.
	Seeds string
	// Origin, if not nil, says how recent the snapshot is. It is read when the callback has returned, so the callback
	// may fill it in.
	Origin *cluster.Origin
	// Safeguards, if not nil, are those of the old cluster; see [Remains.Safeguards]. Like Origin, they are read when the
	// callback has returned. All founders need the same ones. [RestoreFrom] takes them from the file instead.
	Safeguards *cluster.Safeguards
}

// Restore is [RestoreWithFeatures] without a context and without features.
//
// Deprecated: Use [RestoreFrom] for a file of [Node.Backup], and [RestoreWithFeatures] for other data.
func Restore(dir string, opt RestoreOptions, write func(dir string) (index uint64, err error)) (Restoration, error) {
	return RestoreContext(context.Background(), dir, opt, write)
}

// RestoreContext is [RestoreWithFeatures] without features.
//
// Deprecated: Use [RestoreFrom] for a file of [Node.Backup], and [RestoreWithFeatures] for other data.
func RestoreContext(
	ctx context.Context, dir string, opt RestoreOptions, write func(dir string) (index uint64, err error),
) (Restoration, error) {
	return RestoreWithFeatures(ctx, dir, opt, func(dir string) (uint64, cluster.Features, error) {
		index, err := write(dir)
		return index, nil, err
	})
}

// RestoreWithFeatures is like [RestoreFrom], but for tools that import data from another format rather than from a
// [Node.Backup] file. See RestoreFrom for the meaning of dir and how to start the new cluster.
//
// The write callback must fill an empty directory with the files that [statemachine.Machine.Checkpoint] would write. It
// returns the state's index, which must be at least 2, and any features needed to use the state. The new cluster
// requires those features from the start; see [Node.Require]. All founders must return the same features.
//
// ctx is checked once, before anything is changed, so the callback should watch ctx itself. If the callback fails, a
// missing or empty dir is left as it was. Errors: ErrData, ErrDisk, ErrConfig, and errors from ctx or the callback.
func RestoreWithFeatures(
	ctx context.Context, dir string, opt RestoreOptions, write func(dir string) (uint64, cluster.Features, error),
) (Restoration, error) {
	opt.Cluster = cmp.Or(opt.Cluster, "muster")
	checked, err := opt.check(dir)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return Restoration{}, err
	}
	checked.FS, checked.Safeguards = fsys.FromContext(ctx), new(cluster.Safeguards)
	r, err := recovery.Restore(dir, checked, func(files string) (uint64, cluster.Features, error) {
		index, required, err := write(files)
		if s := opt.Safeguards; s != nil {
			*checked.Safeguards = *s
			checked.Safeguards.OtherKeyrings = trust.Related(s.Keyring, s.OtherKeyrings)
		}
		return index, required, err
	})
	return Restoration(r), classify(err)
}

// Retire moves a stopped node's files from dir into a new subdirectory with the given name, which becomes the node's
// data directory. This frees dir for a new node or for [RestoreFrom]. Unrelated files stay in place. Retire reports
// whether dir held a node.
//
// The move is durable on return. After an error or a crash, call Retire again to finish it; no node will start from a
// partly moved directory. Errors: ErrData if the node is running, ErrDisk.
//
// Deprecated: Only muster itself needs it, for commands that restore into a directory that holds an older node. Move
// the data directory instead.
func Retire(dir, name string) (moved bool, err error) {
	moved, err = datadir.Retire(fsys.OS, dir, name)
	return moved, classify(err)
}

// check validates opt for a restore to dir, and returns it with the default name filled in. Errors match ErrConfig.
func (opt RestoreOptions) check(dir string) (recovery.Founder, error) {
	out := recovery.Founder{Name: opt.Name, Cluster: opt.Cluster, Source: opt.Source, Seeds: addrs(opt.Seeds), Origin: opt.Origin}
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, wording.Errorf(format, args...)) }
	if dir == "" {
		fault("no directory to restore to")
	}
	if out.Name == "" {
		var err error
		if out.Name, err = os.Hostname(); err != nil {
			fault("this machine has no host name; set {restore --name}: %w", err)
		}
	}
	checkText(fault, "{restore --name}", out.Name, maxName)
	checkText(fault, "{restore --cluster}", out.Cluster, maxName)
	for _, seed := range out.Seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			fault("{restore --seeds}: %w", err)
		}
	}
	return out, configError(faults)
}
