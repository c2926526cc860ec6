// Package restore creates the data directory of a new cluster from a [Snapshot], from [Backups], or from the data
// directory of an [Etcd]. The directory of a stopped [Member] is restored through a snapshot.
//
// A source only verifies its data, writes it as the files of a store, and identifies it. Revisions, alarms and the
// settings for backups are then treated alike for all sources.
//
// Paths refer to the file system that the context carries; see package fsys.
package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/storefs"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// Source is the data that [Run] restores.
type Source interface {
	restore(ctx context.Context, j *job) error
}

// Kind names a type of [Source].
type Kind string

// These are the kinds of sources.
const (
	KindSnapshot Kind = "snapshot"
	KindBackups  Kind = "backups"
	KindEtcd     Kind = "etcd"
	KindMember   Kind = "member"
)

// Options configures [Run]. The zero value is valid.
type Options struct {
	Name, Cluster, Seeds string // see recovery.Founder; the default of Cluster is the old name, if it is known

	// BumpRevision is added to the revision; 0 keeps the revisions. If it is nil, the new cluster begins with a jump of
	// the revision instead (see kv.JumpRevision), unless the source is an [Etcd], which lacks no writes.
	BumpRevision *int64
	// MarkCompacted is as in kv.FoundingOptions. If it is nil, the history is compacted if the revision is raised.
	MarkCompacted *bool

	// BeforeWrite, if not nil, is called after the source has been checked, and before the node's files are written.
	BeforeWrite func() error
	// EtcdProgress, if not nil, is called while the database of an [Etcd] is read.
	EtcdProgress func(percent int)
}

// Result describes a restore.
type Result struct {
	muster.Restoration
	Source Kind `json:"source"`
	// Missing describes the data that the source is known to lack. It is not nil.
	Missing []string `json:"missing"`

	Revision int64 `json:"revision"` // of the state in the source
	// Jump is set if the new cluster takes its first revision from the clock when it starts. BumpRevision and
	// StartRevision are then lower bounds.
	Jump          bool  `json:"jump"`
	BumpRevision  int64 `json:"bump_revision"`
	MarkCompacted bool  `json:"mark_compacted"`
	StartRevision int64 `json:"start_revision"` // of the new cluster

	Alarms []string `json:"alarms"` // the kinds of alarms that are raised in the new cluster
	// Backups is always "off": a restored cluster doesn't inherit the backup settings. If it did, a cluster that is
	// restored for a test would write to the backup storage of the original cluster.
	Backups string `json:"backups"`
	// HadBackups is set if the old cluster is known to have had backups. The new cluster then reports a problem until
	// backups are set or switched off.
	HadBackups bool `json:"had_backups,omitempty"`
	// KeyRequired is set if the old cluster's backups were encrypted. The new cluster then takes no backups until an
	// operator sets a public key, or explicitly chooses plain text.
	KeyRequired bool `json:"key_required,omitempty"`
	// Voters is the number of voters to which the new cluster grows. It is 0 if the source has no safeguards, so that the
	// new cluster has the default policy. Authority is set if a cluster token of the old cluster restores its authority.
	Voters    int  `json:"voters"`
	Authority bool `json:"authority"`

	FromBackups *archive.Extracted      `json:"-"` // set for [Backups]
	FromMember  *snapshot.SalvageReport `json:"-"` // set for [Member]
}

// Run restores a source into dir, the data directory of an initial member of a new cluster. After an error it can be
// called again; see [muster.RestoreFrom].
func Run(ctx context.Context, from Source, dir string, opt Options) (Result, error) {
	j := &job{dir: dir, opt: opt, fs: fsys.FromContext(ctx), result: Result{Backups: "off", Missing: []string{}}}
	if opt.BeforeWrite == nil {
		j.opt.BeforeWrite = func() error { return nil }
	}
	r := &j.result
	_, lossless := from.(Etcd)
	r.Jump, r.BumpRevision = opt.BumpRevision == nil && !lossless, *cmp.Or(opt.BumpRevision, new(int64))
	r.MarkCompacted = *cmp.Or(opt.MarkCompacted, new(r.Jump || r.BumpRevision > 0))

	if err := from.restore(ctx, j); err != nil {
		return Result{}, err
	}
	return j.result, nil
}

// job is the state of one call of [Run]. Its methods are the steps that all sources share.
type job struct {
	dir    string
	opt    Options
	fs     fsys.FS
	result Result

	id       string            // identifies the restored state; see create
	newest   int64             // the highest revision that the source knows of, if it may be later than the restored one
	required cluster.Features  // by the restored store; set by prepare
	origin   replicated.Origin // prepare sets the revision
	parent   string            // the series of [Backups]

	safeguards cluster.Safeguards // see keep
}

// keep makes the new cluster keep the safeguards of the old one. s is nil if the source has none.
func (j *job) keep(s *cluster.Safeguards) {
	if s != nil {
		j.safeguards, j.result.Voters, j.result.Authority = *s, s.Voters, s.Keyring != ""
	}
}

// revisionsID returns the part of j.id that covers the raise of the revision and the compaction. It omits j.newest:
// one node may list more backups than another, and only the leader's value has an effect.
func (j *job) revisionsID() string {
	if r := &j.result; !r.Jump {
		return fmt.Sprintf("%d %t", r.BumpRevision, r.MarkCompacted)
	}
	return fmt.Sprintf("jump %t", j.result.MarkCompacted)
}

// prepare turns the store in the given directory into the new cluster's initial state, and returns its log index. Like
// etcdutl, it keeps any alarms that the source has.
func (j *job) prepare(files string) (index uint64, err error) {
	r, fs := &j.result, storefs.For(j.fs)
	opt := kv.FoundingOptions{BumpRevision: r.BumpRevision, MarkCompacted: r.MarkCompacted, KeepAlarms: true}
	opt.BackupRecord, j.required = backups.Restored{HadBackups: r.HadBackups, KeyRequired: r.KeyRequired, Parent: j.parent}.Record()
	if r.Jump {
		opt.JumpAbove, j.required = max(j.newest, 1), append(j.required, clusterversion.RevisionJump.Feature())
	}
	if index, err = kv.PrepareFounding(fs, files, opt); err != nil {
		return 0, err
	}
	return index, kv.ReadSnapshot(fs, files, func(s *kv.Store) error {
		r.StartRevision, _ = s.Revision()
		r.Revision, r.Alarms = r.StartRevision-r.BumpRevision, []string{}
		j.origin.Revision = r.Revision
		if r.Jump {
			r.StartRevision = max(r.Revision, j.newest) + kv.MinJump
			r.BumpRevision = r.StartRevision - r.Revision
		}
		for _, a := range s.Alarms() {
			if kind := a.GetAlarm().String(); !slices.Contains(r.Alarms, kind) {
				r.Alarms = append(r.Alarms, kind)
			}
		}
		return nil
	})
}

// create creates the restored node's data directory. The callback must write the restored store to an empty directory
// and return its log index. By then, j.id must be set.
//
// Restored nodes form a cluster only if their log indexes and IDs match. If a release changes how a [Source] computes
// either value, its changelog must say that all nodes have to be restored with the same release.
func (j *job) create(ctx context.Context, write func(files string) (uint64, error)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	founder := recovery.Founder{
		FS:      j.fs,
		Name:    j.opt.Name,
		Cluster: cmp.Or(j.opt.Cluster, j.safeguards.Cluster),
		Seeds:   address.List(j.opt.Seeds),
	}
	restored, err := recovery.Restore(j.dir, founder, func(files string) (recovery.Content, error) {
		index, err := write(files)
		return recovery.Content{Index: index, Features: j.required, Safeguards: j.safeguards, Origin: j.origin, Source: j.id}, err
	})
	j.result.Restoration = muster.Restoration(restored)
	return err
}
