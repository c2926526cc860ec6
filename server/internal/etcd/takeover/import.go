package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// IsDirectory reports whether path looks like an etcd data directory: it has etcd's database file, or muster's stub in
// its place.
func IsDirectory(path string) bool {
	_, err := os.Stat(etcddir.Database(path))
	return err == nil
}

// HasServed reports whether dir has a node that may have received writes.
func HasServed(dir string) bool { return hasNode(dir) && hasServed(dir) }

// Import converts the data directory of a stopped etcd member into a muster node in dir. The member may belong to a
// multi-member cluster. If from == dir, any existing muster files are moved aside. walDir is etcd's --wal-dir.
func Import(ctx context.Context, from, walDir, dir string, opt restore.Options, log *slog.Logger) (restore.Result, error) {
	defer keepOwner(dir)()
	s := Start{Node: &muster.Config{DataDir: from, Name: opt.Name, Cluster: opt.Cluster}, WALDir: walDir}
	if err := cmp.Or(checkNotStaged(from), checkNotStaged(dir)); err != nil {
		return restore.Result{}, err
	}
	source, err := inspectMember(from)
	files, missing := from, []string{}
	if err == nil && source.hasStub() {
		// An earlier import has moved etcd's files to a subdirectory. Import them again from there, unless the muster
		// node may have accepted writes since then, which those files would lack.
		r, _ := loadRecord(from)
		if files = filepath.Join(from, r.EtcdFiles); r.EtcdFiles == "" || HasServed(from) || !hasNode(from) && !r.Importing {
			return restore.Result{}, s.refuseStub()
		}
	} else if source.mark.ID != "" {
		missing = append(missing, "any writes that muster has taken in "+source.mark.DataDir+" since it imported these files")
	}
	etcd, err := etcddir.Open(files, walDir)
	if err != nil {
		return restore.Result{}, s.explain(err)
	}
	defer etcd.Close()
	if _, err := resumeRecord(dir, log); err != nil {
		return restore.Result{}, err
	}
	if err := checkTarget(from, dir); err != nil {
		return restore.Result{}, err
	}
	if etcd.HasV2Keys {
		missing = append(missing, "the keys of etcd's v2 API, which are not imported")
	}
	out, err := importDir(ctx, etcd, dir, opt, true, log)
	if err != nil {
		return out, s.explain(err)
	}
	out.Missing = missing
	log.Info("imported etcd's data", "revision", out.StartRevision, "last_term", etcd.LastTerm, "last_index", etcd.LastIndex)
	return out, nil
}

// checkTarget returns an error if an import into dir would overwrite muster data that must be kept.
func checkTarget(from, dir string) error {
	if !hasNode(dir) {
		return nil
	}
	switch r, now, err := load(dir); {
	case err != nil:
		return err
	case !fsys.SamePath(from, dir) && !r.wasRemoved(dir):
		return refuse(fmt.Errorf("%s already has the data of a node", dir), "Choose another --data-dir.")
	case r.describes(now) && hasServed(dir):
		return refuse(fmt.Errorf("%s has been imported already, and the node may have received writes since", dir),
			"To go back to etcd's data all the same, remove "+filepath.Join(dir, recordFile)+" and repeat the command.")
	}
	return nil
}

// importDir converts etcd's data into a muster node in dir. An existing node is replaced only after the conversion
// succeeds. If fixedFounders is set, etcd's member list takes precedence over the configured seeds.
func importDir(
	ctx context.Context, etcd *etcddir.Dir, dir string, opt restore.Options, fixedFounders bool, log *slog.Logger,
) (restore.Result, error) {
	var r memberRecord
	var now memberDir
	opt.BeforeWrite = func() (err error) {
		if r, now, err = load(dir); err != nil {
			return err
		}
		next := memberRecord{Member: now, Importing: true, FixedFounders: fixedFounders, WALDir: absolute(etcd.WALDir)}
		if now.hasStub() {
			next.EtcdFiles = r.EtcdFiles
		}
		next.Imported = etcd.IsAt(filepath.Join(dir, next.EtcdFiles))
		return replaceNode(dir, &r, next, log)
	}
	out, err := restore.Run(ctx, restore.Etcd{Dir: etcd}, dir, opt)
	if err != nil {
		return out, err
	}
	return out, r.confirm(dir, now)
}

// MarkUnlessHasData keeps a member from starting without data in dir if the restore or import that follows fails; see
// [recovery.MarkIncomplete]. It does nothing if dir has data of muster or etcd that the next start would use.
func MarkUnlessHasData(dir string) (undo func()) {
	r, now, _ := load(dir) // the restore reports the error
	if now.hasEtcdFiles() || isStaged(dir) {
		return func() {}
	}
	// If "member" was removed, the next start discards the node, so mark the directory despite the node. Ignore the error:
	// the restore fails with it too.
	undo, _ = recovery.MarkIncomplete(dir, r.wasRemoved(dir))
	return undo
}

// Restore is like [restore.Run], but also supports data directories managed by scripts written for etcd. In a new
// directory, it creates etcd's "member" subdirectory only if likeEtcdutl is true.
func Restore(
	ctx context.Context, from restore.Source, dir string, opt restore.Options, likeEtcdutl bool, log *slog.Logger,
) (restore.Result, error) {
	defer keepOwner(dir)()
	if err := checkNotStaged(dir); err != nil {
		return restore.Result{}, err
	}

	// 1. Restore. Scripts written for etcd delete the subdirectory "member" first. If that has happened, move the
	// existing node's files aside.
	opt.BeforeWrite = func() error {
		r, err := loadRecord(dir)
		switch {
		case err != nil:
			return nil //nolint:nilerr // the restore refuses a directory that has a node, and otherwise replaces the record
		case r.wasRemoved(dir):
			return replaceNode(dir, &r, memberRecord{JoinOnly: r.hadEtcdFiles()}, log)
		}
		_, err = resumeRecord(dir, log)
		return err
	}
	out, err := restore.Run(ctx, from, dir, opt)
	if err != nil {
		return out, err
	}

	// 2. Record that the restored node replaces any files of etcd, or an earlier node.
	now, err := inspectMember(dir)
	_, noRecord := os.Stat(filepath.Join(dir, recordFile))
	if err != nil || now.Content == nothing && noRecord != nil && !likeEtcdutl {
		return out, err
	}
	old, _ := loadRecord(dir) // a damaged record is replaced
	if err := (&memberRecord{Retired: old.Retired}).adopt(dir, now); err != nil {
		return out, err
	}

	// 3. Write the mark and the stub. etcd's files may be read-only; each start then tries again, and warns.
	switch err := renewMark(dir); {
	case now.hasEtcdFiles():
		return out, nil
	case err != nil:
		return out, err
	}
	return out, writeStub(dir)
}

// keepOwner returns a function that gives the files that root has written in dir to the directory's user.
func keepOwner(dir string) (giveBack func()) {
	return fsys.OwnerOf(fsys.OS, dir).Keep(dir, "member", recordFile)
}

// checkStopped returns an error if a node runs on a data directory.
func checkStopped(dir string) error {
	lock, err := lockNode(dir)
	if err != nil {
		return err
	}
	return lock.Close()
}

// lockNode keeps nodes from starting on a data directory until the result is closed.
func lockNode(dir string) (io.Closer, error) {
	path, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	lock, err := fsys.OS.Lock(filepath.Join(path, fsys.LockFile))
	if errors.Is(err, fsys.ErrLocked) {
		return nil, refuse(fmt.Errorf("%s is in use by another node", dir), "Stop that node first.")
	}
	return lock, err
}

// seeds returns a peer address of each member of etcd, separated by commas, or "" if there is
// only one member.
func seeds(etcd *etcddir.Dir) string {
	if len(etcd.Members) < 2 {
		return ""
	}
	var addrs []string
	for _, m := range etcd.Members {
		if u, err := url.Parse(cmp.Or(m.PeerURLs...)); err == nil {
			addrs = append(addrs, strings.ToLower(u.Host))
		}
	}
	slices.Sort(addrs)
	return strings.Join(addrs, ",")
}
