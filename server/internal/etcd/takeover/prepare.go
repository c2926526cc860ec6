// Package takeover lets a node start on a data directory that etcd has used, or that scripts for etcd manage.
//
// etcd keeps everything in the subdirectory "member". Scripts replace that subdirectory to restore a snapshot, and
// remove it to wipe a member. muster keeps its files beside "member", so it stores a description of "member" in a file
// (recordFile), and checks at startup whether that still matches. If a node is started with etcd's flags and has no
// "member", muster creates one with a placeholder file, so that it can notice a removal there too.
//
// Other scripts copy or move only "member", which doesn't have the node's data. So muster leaves a marker file in it
// (markFile), and refuses to start if it finds the marker without the node's files. Installers of etcd test for etcd's
// database to see whether a member exists. So muster puts a stub file at that path as soon as the node has founded or
// joined a cluster, or was restored.
//
// etcd must not serve files that lack the node's writes. So before a node starts, etcd's files are fenced: they are
// replaced by the stub. Neither etcd's files nor a node's files are ever deleted, only moved to a subdirectory.
package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// Start describes a node that is about to start, for [Prepare].
type Start struct {
	Node      *muster.Config
	EtcdFlags bool   // the node is started with etcd's flags
	WALDir    string // etcd's flag --wal-dir
	ForceNew  bool   // etcd's flag --force-new-cluster applies to imported or restored data
	Log       *slog.Logger
}

// Prepare readies a data directory before a node starts. If the "member" subdirectory holds new etcd files, Prepare
// imports them. If "member" was replaced or removed, Prepare moves the node's files aside. If it can't proceed safely,
// it returns an error with advice for the operator. On success, etcd's files have been moved to where etcd can't serve
// them.
//
// In a dry run of s.Node, Prepare only returns such errors, and changes no file.
//
// Prepare may change how s.Node finds its cluster, and wrap s.Node.OnEvent. After a crash, the next call resumes.
func Prepare(ctx context.Context, s Start) error {
	dir := s.Node.DataDir
	if err := checkNoExport(dir); err != nil {
		return err
	}
	if private.Options(s.Node).DryRun {
		return s.dryRun(ctx)
	}
	if _, err := os.Stat(dir); err == nil { // a new directory belongs to the user who starts the node
		defer keepOwner(dir)()
	}
	ballast.MakeRoomToStart(fsys.OS, dir)
	r, err := resumeRecord(dir, s.Log)
	if err != nil {
		return err
	}
	_ = os.RemoveAll(filepath.Join(dir, exportDir)) // an interrupted export may have left a large file
	if err := s.handleMember(ctx, &r); err != nil {
		return err
	}
	if r.Member.hasEtcdFiles() {
		if err := s.fence(&r); err != nil {
			return s.explain(err)
		}
	}
	s.maintainMember(r)
	if r.FixedFounders && s.EtcdFlags && !s.Node.JoinOnly && !hasServed(dir) {
		s.Node.Seeds, s.Node.Single = nil, true // the seeds that the import has stored, if any, then apply
	}
	if r.JoinOnly && len(s.Node.Seeds) > 0 {
		s.Node.JoinOnly, s.Node.Expect = true, 0
	}
	return nil
}

// errNewData ends a dry run at the step that would replace the node's files.
var errNewData = errors.New("the node's files would be replaced")

// dryRun is [Prepare] for a dry run.
func (s Start) dryRun(ctx context.Context) error {
	r, err := loadRecord(s.Node.DataDir)
	resumes := private.Options(s.Node).NewData || r.Retiring != "" || r.Swap != swap{}
	if r.dryRun = true; err == nil && !resumes {
		err = s.handleMember(ctx, &r)
	}
	if resumes || errors.Is(err, errNewData) {
		private.Options(s.Node).NewData = true
		return nil
	}
	return err
}

// handleMember imports, accepts or refuses the subdirectory "member". It updates r.
func (s Start) handleMember(ctx context.Context, r *memberRecord) error {
	dir := s.Node.DataDir
	now, err := inspectMember(dir)
	if err != nil {
		return err
	}
	switch earlier := r.earlierData(dir, now); {
	case isStaged(dir):
		return s.restoreStaged(ctx, r)
	case earlier != "":
		return s.refusePutBack(earlier, now)
	case !hasNode(dir) && r.isSeparated(now):
		return s.refuseSeparated(now)
	case now.hasEtcdFiles():
		return s.withEtcdFiles(ctx, r, now)
	default:
		return s.withoutEtcdFiles(r, now)
	}
}

// IsPending reports whether [Prepare] must run before a node starts on dir. That is the case if:
//
//   - etcd's files have yet to be imported or moved away,
//   - a snapshot from [Stage] has yet to be restored,
//   - the stub that replaces etcd's database was removed after an import, or
//   - the subdirectory "member" was copied without the node's files.
//
// IsPending ignores etcd's files in the directory of a node that has never imported them.
func IsPending(dir string) bool {
	r, now, err := load(dir)
	switch {
	case r.Retiring != "" || r.Swap != swap{} || isStaged(dir):
		return true
	case !hasNode(dir):
		return err != nil || now.hasEtcdFiles() || r.isSeparated(now)
	}
	return now.hasEtcdFiles() && !r.Created.IsZero() || r.EtcdFiles != "" && !now.hasStub()
}

// PeerScheme returns the scheme of the peer URLs of a node: http or https.
func PeerScheme(c *muster.Config) string {
	if p := c.PeerTLS; p.CertFile != "" || p.Auto || p.Source != nil || c.Token != "" {
		return "https"
	}
	return "http"
}

// KeepsNode reports whether dir holds a muster node's data that [Prepare] would accept and leave in place.
func KeepsNode(dir string) bool {
	r, now, err := load(dir)
	return err == nil && r.Retiring == "" && !isStaged(dir) && r.earlierData(dir, now) == "" &&
		(r.describes(now) || r.Member.Content == nothing && !now.hasEtcdFiles()) && hasNode(dir)
}

// LacksNode reports whether a muster node's data is missing from dir, although the node's "member" subdirectory is
// present. [Prepare] refuses such a directory.
func LacksNode(dir string) bool {
	r, now, err := load(dir)
	return err == nil && !hasNode(dir) && !isStaged(dir) && r.isSeparated(now)
}

// withEtcdFiles is the part of [Prepare] that handles a "member" subdirectory with etcd's files. An import updates r.
func (s Start) withEtcdFiles(ctx context.Context, r *memberRecord, now memberDir) error {
	dir := s.Node.DataDir
	switch {
	case r.describes(now) && hasNode(dir):
		return r.confirm(dir, now)
	case !s.Node.Role.MayLead():
		return fmt.Errorf("%w: %s has etcd's data, which a %s doesn't import; give it an empty data directory",
			muster.ErrData, dir, s.Node.Role)
	case r.describes(now) && !r.Importing:
		return s.refuseOutdated()
	}
	etcd, err := etcddir.Open(dir, s.WALDir)
	if err != nil {
		return s.explain(err)
	}
	defer etcd.Close()
	// If the directory has both a muster node and etcd's files, import the files only if etcdutl restored them after
	// the node last started. Files that include muster's markFile never count as newly restored, because muster has
	// imported them before.
	isNew := !r.Member.hasEtcdFiles() || r.copied || r.isReplacedBy(now)
	if r.Member.Content == nothing {
		isNew = now.Created.After(recovery.LastStart(dir))
	}
	alone := s.givesUp(ctx, seeds(etcd))
	obstacle := recovery.Obstacle(dir)
	switch _, isMember := etcd.Members[etcd.Self]; {
	case hasNode(dir) && !(etcd.Restored && isNew && now.mark.ID == ""):
		return s.refuseTwoHistories(etcd)
	case !etcd.Restored && (len(etcd.Members) > 1 && !alone || !isMember):
		return s.refuseCluster(etcd)
	case etcd.HasV2Keys:
		return s.refuseV2()
	case obstacle != "" && !hasNode(dir):
		return refuse(fmt.Errorf("%s exists, and muster needs that name for its own files", s.path(obstacle)),
			"Rename it, and try again. etcd's files are unchanged.")
	case r.dryRun:
		return errNewData
	}
	opt := restore.Options{Name: s.Node.Name, Cluster: s.Node.Cluster, Seeds: seeds(etcd)}
	if alone {
		opt.Seeds = ""
	}
	// Normally the founders are the members listed in etcd's files. But files that etcdutl restored without --name and
	// --initial-cluster list only a member named "default", so each node would found its own cluster. In that case,
	// take the founders from this node's flags.
	fixedFounders := !etcd.Restored || len(etcd.Members) > 1 || etcd.Members[etcd.Self].Name == s.Node.Name
	s.Log.Info("importing etcd's data", "data_dir", dir, "restored_from_snapshot", etcd.Restored)
	out, err := importDir(ctx, etcd, dir, opt, fixedFounders, s.Log)
	if err != nil {
		return s.explain(err)
	}
	s.Log.Info("imported etcd's data", "revision", out.StartRevision, "alarms", out.Alarms)
	*r, err = loadRecord(dir)
	return err
}

// givesUp reports whether s.ForceNew makes this node found a cluster alone. peers has the other members' addresses,
// separated by commas. If any of them accepts a connection, givesUp returns false, to avoid splitting the cluster.
func (s Start) givesUp(ctx context.Context, peers string) bool {
	if !s.ForceNew || peers == "" {
		return false
	}
	for _, addr := range address.List(peers) {
		dial, cancel := context.WithTimeout(ctx, 2*time.Second)
		conn, err := address.Dial(dial, s.Node.Network, "tcp", addr)
		cancel()
		if err == nil {
			_ = conn.Close() // nothing was sent
			s.Log.Warn("--force-new-cluster has no effect while another member runs", "peer_addr", addr)
			return false
		}
	}
	s.Log.Warn("--force-new-cluster makes this member the only one; remove the flag", "previous_members", peers)
	return true
}

// withoutEtcdFiles handles the case of [Prepare] in which etcd's "member" subdirectory is missing or was created by
// muster. It updates r.
func (s Start) withoutEtcdFiles(r *memberRecord, now memberDir) error {
	dir := s.Node.DataDir
	switch {
	case r.Member.Content == nothing || !hasNode(dir):
		r.FixedFounders, r.Importing, r.Imported, r.EtcdFiles = false, false, false, ""
	case r.describes(now):
		return r.confirm(dir, now)
	case now.isMusters():
		return s.refuseCopy()
	default:
		if err := s.wipe(r); err != nil {
			return err
		}
	}
	if r.dryRun || !s.EtcdFlags && r.Created.IsZero() && now.Content == nothing {
		return nil
	}
	return r.adopt(dir, now)
}

// adopt ties the node's files to the current "member" subdirectory by describing it in recordFile. If the subdirectory
// is missing or empty, adopt first creates placeholderFile in it, so that a later wipe can be detected.
func (r *memberRecord) adopt(dir string, now memberDir) (err error) {
	member, statErr := os.Stat(filepath.Join(dir, "member"))
	if isFile := statErr == nil && !member.IsDir(); now.Content == nothing && !isFile {
		// Write recordFile first. Without it, the placeholder file would look like a copy from another node.
		r.Member = now
		if err := cmp.Or(r.save(dir), os.RemoveAll(filepath.Join(dir, markFile))); err != nil {
			return err
		}
		// The placeholder file must be durable before recordFile describes it. If a crash lost the placeholder, the
		// next startup would conclude that the member was wiped.
		if err := writeText(filepath.Join(dir, placeholderFile), placeholderText); err != nil {
			return err
		}
	}
	r.Marks = nil
	if r.Member, err = inspectMember(dir); err != nil {
		return err
	}
	return r.save(dir)
}

// wipe moves the node's files aside. It is called if the operator has removed "member", which is how etcd is wiped.
func (s Start) wipe(r *memberRecord) error {
	dir := s.Node.DataDir
	// Let a node imported from etcd join a cluster, but not create one. The operator may have removed "member" on every
	// node just to free disk space, and the wiped nodes would then form a new, empty cluster.
	joinOnly := r.hadEtcdFiles()
	if joinOnly && (len(s.Node.Seeds) == 0 || isAlone(dir)) {
		return s.refuseWipe()
	}
	if r.dryRun {
		return errNewData
	}
	if err := replaceNode(dir, r, memberRecord{JoinOnly: joinOnly}, s.Log); err != nil {
		return err
	}
	s.Log.Warn("this member starts without data, as a member of etcd would, because the subdirectory member was removed",
		"removed", filepath.Join(dir, "member"))
	s.Log.Warn("if `etcdutl snapshot restore` has failed because the data directory was not empty: stop this member, " +
		"remove the subdirectory member again, and run `muster snapshot restore` with the same arguments")
	if joinOnly {
		s.Log.Warn("this member only joins a cluster; to let it found an empty one, stop it and remove the subdirectory member again")
	}
	return nil
}

// confirm saves the current state of the "member" subdirectory in recordFile. This marks an etcd import as finished, or
// a copied data directory as accepted. If neither applies, confirm does nothing.
func (r *memberRecord) confirm(dir string, now memberDir) error {
	if r.dryRun || !r.Importing && !r.copied {
		return nil
	}
	r.Member, r.Importing = now, false
	return r.save(dir)
}

// replaceNode makes room for a new node in dir by moving any existing node's files to a subdirectory. It saves the new
// node's record in recordFile and in *r.
func replaceNode(dir string, r *memberRecord, next memberRecord, log *slog.Logger) error {
	next.Retired = r.Retired
	if hasNode(dir) {
		// Don't change recordFile while a node is running.
		if err := checkStopped(dir); err != nil {
			return err
		}
		next.Retiring = retiredPrefix + timestamp()
		next.Retired = append(next.Retired, retiredNode{Dir: next.Retiring, Member: r.Member})
	}
	if err := next.save(dir); err != nil {
		return err
	}
	var err error
	*r, err = resumeRecord(dir, log)
	return err
}

// resumeRecord loads dir's recordFile and finishes any interrupted operation recorded there: moving the previous node's
// files aside, or swapping the "member" subdirectory.
func resumeRecord(dir string, log *slog.Logger) (memberRecord, error) {
	r, err := loadRecord(dir)
	if err == nil && r.Retiring != "" {
		err = r.retire(dir, log)
	}
	if err == nil && r.Swap != (swap{}) {
		err = r.swapMember(dir)
	}
	return r, err
}

// retire moves the files of the node that is being replaced to the subdirectory r.Retiring, and saves r.
func (r *memberRecord) retire(dir string, log *slog.Logger) error {
	moved, err := recovery.Retire(dir, r.Retiring, false)
	if err != nil {
		return err
	}
	if moved {
		log.Warn("moved this member's previous data away; delete it when you no longer need it",
			"moved_to", filepath.Join(dir, r.Retiring))
	}
	r.Retiring = ""
	return r.save(dir)
}

// hasNode reports whether a data directory has the files of a node.
func hasNode(dir string) bool { return !recovery.LastStart(dir).IsZero() }

// hasServed reports whether the node in dir may have served clients. It returns false only for a freshly restored node
// that has yet to be part of a cluster. If the node is running or damaged, it errs on the side of true. It reads the
// whole log.
func hasServed(dir string) bool {
	stored, _ := muster.Inspect(dir)
	return !stored.Restored
}

// isAlone reports whether the node in dir is known to be the only member of a cluster. It reads the whole log.
func isAlone(dir string) bool {
	stored, err := muster.Inspect(dir)
	hasOthers := slices.ContainsFunc(stored.Members, func(m cluster.Member) bool { return m.ID != stored.ID })
	return err == nil && !stored.Restored && !hasOthers
}
