package muster

import (
	"cmp"
	"fmt"
	"os"

	"github.com/musterhq/muster/internal/storage/recovery"
)

// Restoration is the result of Restore.
type Restoration = recovery.Restored

// RestoreOptions are the options of Restore. The zero value is valid.
type RestoreOptions struct {
	Name    string // name of the member, as in Config. Default: the host name
	Cluster string // name of the new cluster, as in Config. Default "muster"
}

// Restore creates a data directory from a backup. The directory belongs to the only member
// of a new cluster. Start that node with its usual Config, and other nodes with empty
// directories, so that they join it. Call Restore for one node only, because each call
// creates a cluster of its own. The new cluster has a new ID, so that members of the old
// one are refused.
//
// The callback image is called with an empty directory. The callback writes the same files
// there as [statemachine.Machine.Checkpoint], and returns the index of that state, which is
// at least 2.
//
// dir must be missing or empty. The directory is complete and durable when Restore returns. After
// an error or a crash, no node starts with it, and Restore can be called again. Errors: ErrData,
// ErrDisk, and those of image.
func Restore(dir string, opt RestoreOptions, image func(dir string) (index uint64, err error)) (Restoration, error) {
	if opt.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return Restoration{}, fmt.Errorf("%w: this machine has no host name; name the member: %w", ErrConfig, err)
		}
		opt.Name = host
	}
	r, err := recovery.Restore(dir, recovery.RestoreOptions{Name: opt.Name, Cluster: cmp.Or(opt.Cluster, "muster")}, image)
	return r, classify(err)
}
