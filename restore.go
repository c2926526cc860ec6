package muster

import (
	"cmp"
	"context"
	"net"
	"os"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/recovery"
	"github.com/musterhq/muster/internal/wording"
)

// Restoration is the result of Restore and RestoreFrom.
type Restoration struct {
	Dir       string            `json:"dir"`
	Name      string            `json:"name"`
	ID        cluster.NodeID    `json:"id"`
	Cluster   string            `json:"cluster"`
	ClusterID cluster.ClusterID `json:"cluster_id"` // applies if no other node is restored
	Index     uint64            `json:"index"`      // at which the log begins
	Backup    string            `json:"backup"`     // equal on nodes that can found a cluster together
}

// RestoreOptions are the options of Restore and RestoreFrom. The zero value is valid.
type RestoreOptions struct {
	Name    string // name of the member, as in Config. Default: the host name
	Cluster string // name of the new cluster, as in Config. Default "muster", or with RestoreFrom the old name

	// Source identifies the content of the snapshot, for example by its checksum. Nodes found a
	// cluster together only if it is equal, so equal values must mean equal states. Default: a
	// checksum of the files that the callback writes. Set it if their bytes vary between calls.
	Source string
	// Seeds holds the peer addresses of all nodes of the new cluster, separated by commas. If
	// the node is started without Config.Seeds and Config.Discovery, it uses these seeds instead
	// of founding a cluster alone, even with Config.Single.
	Seeds string
}

// Restore creates the data directory of a founder of a new cluster from a snapshot. Call it for
// one node, or with the same snapshot for several. Then start all nodes with their usual Config,
// the others with empty directories. When all seeds, or Config.Expect nodes, have responded, the
// restored nodes found one cluster, and the empty nodes join it. A node without seeds or
// discovery founds the cluster alone, at once.
//
// A restored node doesn't serve while a peer holds another snapshot or is in the old cluster;
// [Node.Why] explains that. The new cluster has a new ID, so that members of the old one are
// refused. Its terms are above those of the old one; see [Node.Lead].
//
// For a snapshot that [Node.Backup] has written, use [RestoreFrom].
//
// The callback write is called with an empty directory. The callback writes the same files
// there as [statemachine.Machine.Checkpoint], and returns the index of that state, which is
// at least 2.
//
// dir must have no files of a node. It is complete and durable when Restore returns. After
// an error or a crash, Restore can be called again. No node starts on a part of the data. If write
// fails, Restore leaves a missing or empty dir as it was, so a node that is started there has no data.
// Errors: ErrData, ErrDisk, ErrConfig, and those of write.
func Restore(dir string, opt RestoreOptions, write func(dir string) (index uint64, err error)) (Restoration, error) {
	return RestoreContext(context.Background(), dir, opt, write)
}

// RestoreContext is like [Restore], but returns the error of ctx and changes nothing if ctx has already
// ended. It doesn't interrupt write, which should watch ctx itself.
func RestoreContext(
	ctx context.Context, dir string, opt RestoreOptions, write func(dir string) (index uint64, err error),
) (Restoration, error) {
	return RestoreWithFeatures(ctx, dir, opt, func(dir string) (uint64, cluster.Features, error) {
		index, err := write(dir)
		return index, nil, err
	})
}

// RestoreWithFeatures is like [RestoreContext], but write also returns the features that a program needs for the
// restored state. The new cluster requires them from its start; see [Node.Require]. Nodes found a cluster together only
// if their lists are equal.
func RestoreWithFeatures(
	ctx context.Context, dir string, opt RestoreOptions, write func(dir string) (uint64, cluster.Features, error),
) (Restoration, error) {
	opt.Cluster = cmp.Or(opt.Cluster, "muster")
	checked, err := opt.check(dir)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return Restoration{}, err
	}
	checked.FS = fsys.FromContext(ctx)
	r, err := recovery.Restore(dir, checked, write)
	return Restoration(r), classify(err)
}

// Retire moves the files of the stopped node in dir into a new subdirectory with the given name,
// which is then that node's data directory. A new node can start in dir, or [Restore] can create
// one there. Other files stay where they are. Retire reports whether dir had a node.
//
// The result is durable when Retire returns. After an error or a crash, call it again to finish
// what it began; no node starts on a part of the files. Errors: ErrData if the node runs, ErrDisk.
//
// Deprecated: Only muster itself needs it, for commands that restore into a directory that holds an older node. Move
// the data directory instead.
func Retire(dir, name string) (moved bool, err error) {
	moved, err = datadir.Retire(fsys.OS, dir, name)
	return moved, classify(err)
}

// check returns the options for a restore to dir with the default name filled in, or an ErrConfig.
func (opt RestoreOptions) check(dir string) (recovery.Founder, error) {
	out := recovery.Founder{Name: opt.Name, Cluster: opt.Cluster, Source: opt.Source, Seeds: addrs(opt.Seeds)}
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
