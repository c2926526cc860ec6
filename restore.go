package muster

import (
	"cmp"
	"fmt"
	"net"
	"os"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/recovery"
)

// Restoration is the result of Restore.
type Restoration struct {
	Dir       string            `json:"dir"`
	Name      string            `json:"name"`
	ID        cluster.NodeID    `json:"id"`
	Cluster   string            `json:"cluster"`
	ClusterID cluster.ClusterID `json:"cluster_id"` // applies if no other node is restored
	Index     uint64            `json:"index"`      // at which the log begins
	Backup    string            `json:"backup"`     // equal on nodes that can found a cluster together
}

// RestoreOptions are the options of Restore. The zero value is valid.
type RestoreOptions struct {
	Name    string // name of the member, as in Config. Default: the host name
	Cluster string // name of the new cluster, as in Config. Default "muster"

	// Source identifies the content of the backup, for example by its checksum. Nodes found a
	// cluster together only if it is equal, so equal values must mean equal states. Default: a
	// checksum of the files that the callback writes. Set it if their bytes vary between calls.
	Source string
	// Seeds holds the peer addresses of all nodes of the new cluster, separated by commas. If
	// the node is started without Config.Seeds and Config.Discovery, it uses these seeds instead
	// of founding a cluster alone, even with Config.Single.
	Seeds string
}

// Restore creates the data directory of a founder of a new cluster from a backup. Call it for
// one node, or with the same backup for several. Then start all nodes with their usual Config,
// the others with empty directories. When all seeds, or Config.Expect nodes, have responded, the
// restored nodes found one cluster, and the empty nodes join it. A node without seeds or
// discovery founds the cluster alone, at once.
//
// A restored node doesn't serve while a peer holds another backup or is in the old cluster;
// [Node.Why] explains that. The new cluster has a new ID, so that members of the old one are
// refused.
//
// The callback image is called with an empty directory. The callback writes the same files
// there as [statemachine.Machine.Checkpoint], and returns the index of that state, which is
// at least 2.
//
// dir must be missing or empty. The directory is complete and durable when Restore returns. After
// an error or a crash, no node starts with it, and Restore can be called again. Errors: ErrData,
// ErrDisk, ErrConfig, and those of image.
func Restore(dir string, opt RestoreOptions, image func(dir string) (index uint64, err error)) (Restoration, error) {
	if opt.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return Restoration{}, fmt.Errorf("%w: this machine has no host name; set RestoreOptions.Name: %w", ErrConfig, err)
		}
		opt.Name = host
	}
	seeds := addrs(opt.Seeds)
	for _, seed := range seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			return Restoration{}, fmt.Errorf("%w: RestoreOptions.Seeds: %w", ErrConfig, err)
		}
	}
	r, err := recovery.Restore(dir, recovery.RestoreOptions{
		Name: opt.Name, Cluster: cmp.Or(opt.Cluster, "muster"), Source: opt.Source, Seeds: seeds,
	}, image)
	return Restoration(r), classify(err)
}
