package takeover

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// stagingDir is the subdirectory in which [Start.fence] prepares the replacement for etcd's subdirectory "member".
const stagingDir = "etcd-fence.tmp"

// fence moves etcd's files to a subdirectory, leaves a stub file in place of the database, and updates r. Otherwise an
// etcd that is started by mistake, as kubeadm does at an upgrade, would serve data that lacks muster's writes.
func (s Start) fence(r *memberRecord) error {
	dir, staging := s.Node.DataDir, filepath.Join(s.Node.DataDir, stagingDir)
	node, err := lockNode(dir)
	if err != nil {
		return err
	}
	defer node.Close()
	etcd, err := etcddir.Lock(dir)
	if err != nil {
		return err
	}
	defer etcd.Close()
	_ = renewMark(dir) // it keeps the files from being imported again; if they are read-only, the move fails too
	err = cmp.Or(os.RemoveAll(staging), writeText(filepath.Join(staging, placeholderFile), placeholderText), createStub(staging, stubText))
	if err != nil {
		return err
	}
	var now memberDir
	if *r, now, err = load(dir); err != nil {
		return err
	}
	if !r.describes(now) {
		return etcddir.ErrRunning
	}
	r.Swap = swap{In: stagingDir, Out: etcdPrefix + timestamp()}
	if err := r.save(dir); err != nil {
		return err
	}
	if err := r.swapMember(dir); err != nil {
		return err
	}
	s.Log.Info("moved etcd's files away, so that etcd can't serve outdated data; delete them when you no longer need them",
		"moved_to", filepath.Join(dir, r.EtcdFiles), "way_back", "muster export-etcd --data-dir "+absolute(dir))
	return nil
}

// swapMember replaces the "member" subdirectory as planned in r.Swap, and saves r. It resumes a swap that a crash
// interrupted. It abandons the swap if the replacement is gone, or if etcd has run since and may have new writes.
func (r *memberRecord) swapMember(dir string) error {
	planned := r.Swap
	in, out := filepath.Join(dir, planned.In), filepath.Join(dir, planned.Out)
	r.Swap = swap{}
	now, err := inspectMember(dir)
	if err != nil {
		return err
	}
	switch _, err := os.Lstat(filepath.Join(in, "member")); {
	case fsys.IsMissing(err) && !r.describes(now): // both were moved before a crash
	case err != nil && !fsys.IsMissing(err):
		return err
	case err != nil, now.Content != nothing && !r.describes(now): // the next one was deleted, or etcd has run
		return r.save(dir)
	default:
		if err := moveMember(dir, out); err != nil && !fsys.IsMissing(err) {
			_ = os.Remove(out) // only if it is empty
			return unfenced(dir, err)
		}
		if err := moveMember(in, dir); err != nil {
			return err
		}
	}
	if now, err = inspectMember(dir); err != nil {
		return err
	}
	r.Member, r.EtcdFiles, r.Marks = now, planned.Out, nil
	if !now.hasStub() { // these are the files of an export, which belong to no node
		r.Member, r.EtcdFiles = memberDir{}, ""
	}
	_ = os.RemoveAll(in) // Export may still have its lock file open there, and then deletes the rest
	return r.save(dir)
}

// moveMember durably moves the subdirectory "member" from one directory to another.
func moveMember(from, to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(from, "member"), filepath.Join(to, "member")); err != nil {
		return err
	}
	return cmp.Or(fsys.SyncDir(fsys.OS, to), fsys.SyncDir(fsys.OS, from))
}

// unfenced wraps err, a failure to move the "member" subdirectory out of etcd's reach, with advice for the operator.
func unfenced(dir string, err error) error {
	if fsys.IsFull(err) {
		return err
	}
	return refuse(fmt.Errorf("can't move %s away, so etcd could serve outdated data from it: %w", filepath.Join(dir, "member"), err),
		"Give this user write access to it or, if it is a mount point, unmount it. Then try again.")
}
