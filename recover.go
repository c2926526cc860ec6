package muster

import "github.com/musterhq/muster/internal/storage/recovery"

// Inspection describes the data directory of a stopped node.
type Inspection = recovery.Report

// Reformation is the result of ForceNew.
type Reformation = recovery.Outcome

// Inspect reads the data directory of a stopped node without changing its content. It needs no
// state machine. Errors: ErrData if the directory is in use, damaged, or doesn't belong to
// muster; ErrDisk.
func Inspect(dir string) (Inspection, error) {
	r, err := recovery.Inspect(dir, recovery.Options{})
	return r, classify(err)
}

// ForceNewOptions are the options of ForceNew. The zero value is valid.
type ForceNewOptions struct {
	// Cluster is the expected name of the cluster, which protects against a wrong directory.
	// Default: any.
	Cluster string
	// Outdated lets ForceNew accept the directory of a member that an earlier ForceNew
	// excluded (see ErrOldGeneration). Use it if the earlier call kept the wrong member. That
	// member is then excluded in turn.
	Outdated bool
}

// ForceNew re-forms a cluster that has lost its majority for good. The member whose data
// directory is dir becomes the only voter when its node is started again with its usual Config.
// The node must be stopped. The member keeps everything in its log, even entries that were not
// known to be committed. All other members are removed: if they start again with their old data,
// they are refused and stop with ErrOldGeneration. With empty directories they can join.
//
// Data that only other members have is lost. So choose the remaining member whose [Inspection]
// compares highest ([Inspection.Compare]). Make sure that the other members don't run: if they
// are a majority, they continue as a second cluster.
//
// The result is durable when ForceNew returns. After an error or a crash, call it again to finish
// what it began. Errors: ErrData, ErrDisk.
func ForceNew(dir string, opt ForceNewOptions) (Reformation, error) {
	out, err := recovery.ForceNew(dir, recovery.Options{Cluster: opt.Cluster, Outdated: opt.Outdated})
	return out, classify(err)
}
