package server

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/warnings"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// RestoreOptions configures [Restore]. The zero value is valid.
type RestoreOptions struct {
	Name, Cluster string // see muster.RestoreOptions
	// Seeds is a comma-separated list of the peer addresses of all nodes in the new cluster. The node uses it if it is
	// started with neither seeds nor discovery. It then won't found a cluster alone, even with Config.Single.
	Seeds string

	// By default the revision of the new cluster jumps above all that clients may have seen, and its history counts as
	// compacted; see kv.JumpRevision. The import of a stopped etcd keeps the revisions, because it loses no writes.
	//
	// KeepRevisions keeps them for a snapshot file too, as etcdutl does. If the file lacks writes, clients that watch
	// then miss changes without an error.
	KeepRevisions bool
	// BumpRevision, if not 0, is added to the revision in place of the jump. With it or with KeepRevisions, only
	// MarkCompacted marks the history as compacted. See kv.FoundingOptions.
	BumpRevision  int64
	MarkCompacted bool

	// SkipHashCheck accepts a file in etcd's format whose checksum is missing or wrong.
	// The file member/snap/db in etcd's data directory has no checksum.
	SkipHashCheck bool
	// EtcdWALDir is etcd's setting wal-dir, if the source is a data directory of etcd.
	EtcdWALDir string
	// Progress, if set, is called from time to time with a percentage.
	Progress func(percent int)
	// Missing, if set, is called at the end of a successful restore, once for each kind of data left out. Such data is
	// either known to be missing from the source, or can't be restored, like etcd v2 keys.
	Missing func(what string)
}

// finish reports any missing data to the o.Missing callback, and converts r to the result of [Restore].
func (o RestoreOptions) finish(r restore.Result, err error) (muster.Restoration, error) {
	if err == nil && o.Missing != nil {
		for _, what := range r.Missing {
			o.Missing(what)
		}
	}
	r.Doubt = strings.Join(r.Missing, "\n")
	return r.Restoration, err
}

// Restore creates the data directory of a new cluster from a snapshot file, as produced by Maintenance.Snapshot in
// muster or etcd 3.4 to 3.7. See [muster.RestoreFrom]. If data is left out, Restore restores the rest, and
// describes the loss in Restoration.Doubt.
//
// The file argument may instead name a stopped etcd's data directory, and may then equal dir. To migrate a cluster of
// several members, stop them all and call Restore on each, listing every peer address in Seeds. The members serve only
// if their data matches. Restore fails if dir holds a muster member that has already served clients.
func Restore(file, dir string, opt RestoreOptions) (muster.Restoration, error) {
	options := restore.Options{Name: opt.Name, Cluster: opt.Cluster, Seeds: opt.Seeds}
	isEtcd := takeover.IsDirectory(file)
	if opt.KeepRevisions || opt.BumpRevision != 0 || isEtcd {
		options.BumpRevision, options.MarkCompacted = &opt.BumpRevision, &opt.MarkCompacted
	}
	if dir != "" { // otherwise the restore returns ErrConfig
		takeover.MarkUnlessHasData(dir)
	}
	if isEtcd {
		if takeover.HasServed(dir) {
			return muster.Restoration{}, fmt.Errorf("%w: %s has a member that may have received writes", muster.ErrData, dir)
		}
		return opt.finish(takeover.Import(context.Background(), file, opt.EtcdWALDir, dir, options, warnings.Logger))
	}
	f, err := os.Open(file)
	if err != nil {
		return muster.Restoration{}, err
	}
	defer f.Close()
	from := restore.Snapshot{File: f, Read: snapshot.Options{SkipHashCheck: opt.SkipHashCheck, Progress: opt.Progress}}
	return opt.finish(takeover.Restore(context.Background(), from, dir, options, false, warnings.Logger))
}
