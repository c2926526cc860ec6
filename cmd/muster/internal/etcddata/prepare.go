// Package etcddata lets a node start on a data directory that etcd has used, or that scripts for
// etcd manage.
//
// etcd keeps everything in the subdirectory member. Scripts replace that subdirectory to restore a
// snapshot, and remove it to wipe a member. muster keeps its files beside it. So a record says which
// subdirectory the node's files belong to, and each start compares the two. A node that was started
// with etcd's flags and has no such subdirectory gets a placeholder, so that its removal shows too.
//
// etcd's files are only read. A node's files are never deleted, only moved to a subdirectory.
package etcddata

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/etcddir"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Start describes the start of a node.
type Start struct {
	Node      *muster.Config
	EtcdFlags bool   // the node is started with etcd's flags
	WALDir    string // etcd's flag --wal-dir
	Log       *slog.Logger
}

// Prepare imports the subdirectory member if it has new files of etcd, and moves the node's files away
// if that subdirectory was replaced or removed. If neither is safe, it returns an error that says what
// the operator can do. Prepare may change how s.Node finds its cluster. After a crash, the next call
// continues.
func Prepare(ctx context.Context, s Start) error {
	dir := s.Node.DataDir
	r, err := resumeRecord(dir, s.Log)
	if err != nil {
		return err
	}
	now, err := inspectMember(dir)
	switch {
	case err != nil:
	case now.Content == etcdFiles:
		err = s.withEtcdFiles(ctx, &r, now)
	default:
		err = s.withoutEtcdFiles(&r, now)
	}
	if err != nil {
		return err
	}
	if r.FixedFounders && s.EtcdFlags && !s.Node.JoinOnly && !hasServed(dir) {
		s.Node.Seeds, s.Node.Single = nil, true // the node takes the seeds from its directory, if there are any
	}
	if r.JoinOnly && len(s.Node.Seeds) > 0 {
		s.Node.JoinOnly, s.Node.Expect = true, 0
	}
	return nil
}

// KeepsNode reports whether dir has a node, and [Prepare] would let that node start with its data.
func KeepsNode(dir string) bool {
	_, hasNode := lastStart(dir)
	r, recordErr := loadRecord(dir)
	now, err := inspectMember(dir)
	return hasNode && recordErr == nil && err == nil && !r.Retiring &&
		(r.describes(now) || r.Member.Content == nothing && now.Content != etcdFiles)
}

func (s Start) withEtcdFiles(ctx context.Context, r *record, now memberDir) error {
	dir := s.Node.DataDir
	lastStart, hasNode := lastStart(dir)
	switch {
	case r.describes(now) && hasNode:
		return r.confirm(dir, now)
	case r.describes(now) && !r.Importing:
		return s.refuseOutdated()
	}
	etcd, err := etcddir.Open(dir, s.WALDir)
	if err != nil {
		return s.explain(err)
	}
	defer etcd.Close()
	// The node's data is replaced only by files that were restored after its last start.
	isNew := r.Member.Content != etcdFiles || r.copied || r.isReplacedBy(now)
	if r.Member.Content == nothing {
		isNew = now.Created.After(lastStart)
	}
	switch _, isMember := etcd.Members[etcd.Self]; {
	case hasNode && !(etcd.Restored && isNew):
		return s.refuseTwoHistories(etcd)
	case !etcd.Restored && (len(etcd.Members) > 1 || !isMember):
		return s.refuseCluster(etcd)
	case etcd.HasV2Keys:
		return s.refuseV2()
	}
	opt := ImportOptions{Log: s.Log, Node: muster.RestoreOptions{Name: s.Node.Name, Cluster: s.Node.Cluster, Seeds: seeds(etcd)}}
	// A restore without --name and --initial-cluster lists a default member, which says nothing about
	// the cluster. If each node founded alone, there would be several clusters.
	opt.FixedFounders = !etcd.Restored || len(etcd.Members) > 1 || etcd.Members[etcd.Self].Name == s.Node.Name
	s.Log.Info("importing etcd's data", "data_dir", dir, "restored_from_snapshot", etcd.Restored)
	_, image, err := importDir(ctx, etcd, dir, opt)
	if err != nil {
		return s.explain(err)
	}
	s.Log.Info("imported etcd's data; etcd's files are unchanged, and don't receive later writes",
		"revision", image.Revision, "etcd_files", filepath.Join(dir, "member"))
	*r, err = loadRecord(dir)
	return err
}

func (s Start) withoutEtcdFiles(r *record, now memberDir) error {
	dir := s.Node.DataDir
	_, hasNode := lastStart(dir)
	switch {
	case r.Member.Content == nothing || !hasNode:
		r.FixedFounders, r.Importing = false, false
	case r.describes(now):
		return r.confirm(dir, now)
	case now.Content == placeholder:
		return s.refuseCopy()
	default:
		if err := s.wipe(r); err != nil {
			return err
		}
	}
	member, err := os.Stat(filepath.Join(dir, "member"))
	if !s.EtcdFlags && r.Created.IsZero() || err == nil && !member.IsDir() {
		return nil
	}
	if now.Content == nothing {
		path := filepath.Join(dir, placeholderFile)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		err := fsys.WriteFile(fsys.OS, path, func(w fsys.File) error {
			_, err := io.WriteString(w, placeholderText)
			return err
		})
		// The placeholder must be durable before the record: its loss would wipe the member.
		if err := cmp.Or(err, fsys.SyncDir(fsys.OS, dir)); err != nil {
			return err
		}
	}
	if r.Member, err = inspectMember(dir); err != nil {
		return err
	}
	return r.save(dir)
}

// wipe moves the node's files away, because the subdirectory member was removed.
func (s Start) wipe(r *record) error {
	dir := s.Node.DataDir
	// An operator may remove etcd's files only to free their space. That must not lead to an empty
	// cluster, even if it is done on all members.
	joinOnly := r.Member.Content == etcdFiles
	if joinOnly {
		stored, err := muster.Inspect(dir)
		hasOthers := slices.ContainsFunc(stored.Members, func(m cluster.Member) bool { return m.ID != stored.ID })
		if len(s.Node.Seeds) == 0 || err == nil && !hasOthers && hasServed(dir) {
			return s.refuseWipe()
		}
	}
	if err := replaceNode(dir, r, record{JoinOnly: joinOnly}, s.Log); err != nil {
		return err
	}
	s.Log.Warn("this member starts without data, as a member of etcd would, because its directory was removed",
		"removed", filepath.Join(dir, "member"))
	if joinOnly {
		s.Log.Warn("this member only joins a cluster; to let it found an empty one, stop it and remove that directory again")
	}
	return nil
}

// confirm updates the record if an import has finished, or if the directory was copied.
func (r *record) confirm(dir string, now memberDir) error {
	if !r.Importing && !r.copied {
		return nil
	}
	r.Member, r.Importing = now, false
	return r.save(dir)
}

// replaceNode replaces the record r by next, and moves the files of the node away if there is one.
func replaceNode(dir string, r *record, next record, log *slog.Logger) error {
	if _, next.Retiring = lastStart(dir); next.Retiring {
		// The record of a running node must stay as it is.
		if err := checkStopped(dir); err != nil {
			return err
		}
	}
	if err := next.save(dir); err != nil {
		return err
	}
	var err error
	*r, err = resumeRecord(dir, log)
	return err
}

// resumeRecord returns the record in a data directory. If the record says that the files of the
// previous node have yet to be moved away, resumeRecord first moves them.
func resumeRecord(dir string, log *slog.Logger) (record, error) {
	r, err := loadRecord(dir)
	if err != nil || !r.Retiring {
		return r, err
	}
	name := retiredPrefix + time.Now().UTC().Format("20060102T150405.000Z")
	moved, err := muster.Retire(dir, name)
	if err != nil {
		return r, err
	}
	if moved {
		log.Warn("moved this member's previous data away; delete it when you no longer need it", "moved_to", filepath.Join(dir, name))
	}
	r.Retiring = false
	return r, r.save(dir)
}

// lastStart reports whether a data directory has a node, and when that node was last started.
func lastStart(dir string) (t time.Time, hasNode bool) {
	info, err := os.Stat(filepath.Join(dir, "identity"))
	if err == nil {
		return info.ModTime(), true
	}
	// A directory with a state file has a node even if the identity file is lost, because the node can
	// be repaired. A state file beside "assembling" is only the rest of an interrupted import.
	_, noState := os.Stat(filepath.Join(dir, "state"))
	_, notAssembling := os.Stat(filepath.Join(dir, "assembling"))
	return time.Now(), noState == nil && notAssembling != nil
}

// hasServed reports whether the node in a data directory has become a member since its restore. It
// returns true if the state can't be read.
func hasServed(dir string) bool {
	var state struct{ Body struct{ Restored any } }
	b, err := os.ReadFile(filepath.Join(dir, "state"))
	return err != nil || json.Unmarshal(b, &state) != nil || state.Body.Restored == nil
}
