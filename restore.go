package muster

import (
	"fmt"
	"io"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/recovery"
)

// Restoration is the result of [RestoreFrom].
type Restoration struct {
	Dir       string            `json:"dir"`
	Name      string            `json:"name"`
	ID        cluster.NodeID    `json:"id"`
	Cluster   string            `json:"cluster"`
	ClusterID cluster.ClusterID `json:"cluster_id"`      // applies if no other node is restored
	Index     uint64            `json:"index"`           // at which the log begins
	Backup    string            `json:"backup"`          // equal on nodes that can found a cluster together
	Doubt     string            `json:"doubt,omitempty"` // see BackupInfo.Doubt
}

// RestoreOptions are the options of [RestoreFrom]. The zero value is valid.
type RestoreOptions struct {
	Name    string // name of the member; must equal Config.Name. Default: the host name
	Cluster string // name of the new cluster, as in Config. Default: the name in the file, or "muster" with Import

	// Import supplies the state instead of a snapshot file: one from another system, or one that [OpenRemains] has
	// read. It must fill the empty directory dir with the files that [statemachine.Machine.Checkpoint] would write.
	Import func(dir string) (ImportedState, error)
	// Source identifies the restored state, for example by a checksum. Only nodes with the same Source can found a
	// cluster together, so equal values must mean equal states. Default: a checksum of the state's files. Set Source if
	// Import runs on several nodes, and its files aren't byte-for-byte reproducible.
	Source string
}

// ImportedState describes the files that [RestoreOptions.Import] has written. All restored nodes of a cluster need the
// same values.
type ImportedState struct {
	Index      uint64             // the applied index of the state; at least 2
	Features   cluster.Features   // the new cluster requires these from the start; see [Node.Require]
	Safeguards cluster.Safeguards // of the old cluster, if known; see [Remains.Safeguards]
}

// RestoreFrom restores a snapshot file that [Node.Backup] has written. It creates the data directory dir for a
// founder of a new cluster. dir must have no files of a node, and is complete and durable when RestoreFrom returns.
// RestoreFrom reads r once, to its end. It needs no state machine: Start gives the restored state to the machine.
// The file may be compressed or in an archive, as `muster snapshot save` writes it. To restore a state that is in
// another form, set opt.Import and pass nil for r.
//
// Call it for one node, or with the same file for several. Then start all nodes with their usual Config, the others
// with empty directories. When all seeds, or Config.Expect nodes, have responded, the restored nodes found one
// cluster, and the empty nodes join it. A node without seeds or discovery founds the cluster alone, at once. So
// call RestoreFrom for a node with Config.Single: if it starts empty before the others, it founds an empty cluster.
//
// A restored node doesn't serve while a peer holds another snapshot or is in the old cluster;
// [Node.Why] explains that. The new cluster has a new ID, so that members of the old one are
// refused. Its terms are above those of the old one; see [Node.Lead].
//
// The new cluster requires the same features and application version as the old one did, so a
// program that is too old can't open dir. The default of opt.Cluster is the name of the old cluster.
//
// The new cluster has the settings of [Node.SetPolicy], and promotes the nodes that join until it has
// as many voters as the old one. If only one of several nodes is restored, and the old cluster had
// several voters, no command is accepted until a second node votes. If Config.Token was valid in the old
// cluster when the file was written, the new cluster keeps the [Authority], with its tokens and revocations.
//
// Errors: [ErrBadBackup], ErrData, ErrDisk, ErrConfig, and those of r or opt.Import. After an error or a crash, call
// RestoreFrom again. Until then, [Start] refuses dir with ErrData; empty dir to start without the backup.
func RestoreFrom(dir string, opt RestoreOptions, r io.Reader) (Restoration, error) {
	if (r == nil) == (opt.Import == nil) {
		return Restoration{}, fmt.Errorf("%w: RestoreFrom needs either a reader or RestoreOptions.Import", ErrConfig)
	}
	founder := recovery.Founder{Name: opt.Name, Cluster: opt.Cluster, Source: opt.Source}
	if r != nil {
		restored, err := recovery.RestoreFrom(dir, founder, r)
		return Restoration(restored), err
	}
	restored, err := recovery.Restore(dir, founder, func(files string) (recovery.Content, error) {
		state, err := opt.Import(files)
		return recovery.Content{Index: state.Index, Features: state.Features, Safeguards: state.Safeguards}, err
	})
	return Restoration(restored), err
}
