// Package clusterversion defines the cluster version, which gates changes that the previous release can't apply.
//
// A cluster raises its version before it first uses such a change, and not before, so that it can be downgraded until
// then. The version is stored as a required feature; see muster.Node.Require.
package clusterversion

import (
	"regexp"
	"strconv"

	"github.com/musterhq/muster/cluster"
)

// Version is a cluster version. Each version includes all lower ones.
type Version int

// Add a new version at the end, with a row in releases. The numbers are stored, and must not change.
const (
	// Baseline is everything that the previous release supports. Members refuse older releases, so it needs no check.
	Baseline Version = iota + 1
	// RevisionJump lets a restored store wait for the command that raises its revision.
	RevisionJump
	// BackupAddressing adds two backup settings: separate directories, and S3's virtual-hosted style.
	BackupAddressing

	// Newest is the highest version that this build supports.
	Newest Version = iota
)

// releases has the first release that supports each version.
var releases = [Newest + 1]string{
	Baseline:         "0.6.0",
	RevisionJump:     "0.7.0",
	BackupAddressing: "0.7.0",
}

// Release returns the oldest release that can run a member of a cluster with this version.
func (v Version) Release() string { return releases[v] }

// olderReleases matches the releases before that of [Baseline].
var olderReleases = regexp.MustCompile(`^0\.[0-5]\.`)

// IsBeforeBaseline reports whether a release, such as "0.5.0", is too old to work with this build.
func IsBeforeBaseline(release string) bool { return olderReleases.MatchString(release) }

// Feature returns the feature that stands for v.
func (v Version) Feature() cluster.Feature {
	return cluster.Feature("muster/cluster-version=" + strconv.Itoa(int(v)))
}

// Of returns the version of a cluster that requires the given features, up to [Newest].
func Of(required cluster.Features) Version {
	v := Baseline
	for v < Newest && required.Has((v + 1).Feature()) {
		v++
	}
	return v
}

// The cluster records these features of the baseline when it first uses backups or a migration. Commands that read a
// stopped member look for Backups, and a leader of release 0.6.0 looks for Migration.
const (
	Backups   cluster.Feature = "backup"
	Migration cluster.Feature = "migration"
)

// ServerBaseline lists the features that the server has in the baseline, besides those of the library. Data directories
// may require them, and so may members of release 0.6.0.
var ServerBaseline = cluster.Features{
	Backups, "backup-2", Migration, "migration-encrypted-credentials", "prefix-quota", "store-format-2",
}
