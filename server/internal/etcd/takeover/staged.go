package takeover

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// Scripts for etcdutl restore a snapshot to a new directory, and move only its subdirectory "member" into place. So
// that subdirectory must have all the data. [Stage] puts the snapshot there, and the next start restores it.
const (
	stagedSnapshot = "member/snap/muster-restore.db"
	stagedFile     = "member/snap/muster-restore.json"
)

// stagedStubText takes the place of stubText until the restore. If the two were equal, a member would go on with its old
// data after a script has copied only that file.
const stagedStubText = `This is not a database. It shows that this data directory has a snapshot from etcdutl, beside this file.
The next start of muster 0.6.0 or later restores that snapshot.
`

// staged is the content of stagedFile.
type staged struct {
	Sum           string `json:"sum"` // SHA-256 of stagedSnapshot
	Seeds         string `json:"seeds,omitempty"`
	Alone         string `json:"alone,omitempty"`         // see [Stage]
	BumpRevision  int64  `json:"bump_revision,omitempty"` // as in etcdutl, there is no jump of the revision
	MarkCompacted bool   `json:"mark_compacted,omitempty"`
}

// isStaged reports whether dir has files from [Stage] that no start has restored yet. They may be incomplete.
func isStaged(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, stagedSnapshot))
	now, _ := inspectContent(dir) // the callers report the error
	return err == nil || now.Sum == textSum(stagedStubText)
}

// checkNotStaged returns an error if the next start would replace the data in dir by a staged snapshot.
func checkNotStaged(dir string) error {
	if !isStaged(dir) {
		return nil
	}
	return refuse(fmt.Errorf("%s has a snapshot from etcdutl, which its next start restores", dir),
		"Start the member first. To give up that snapshot instead, run this, and repeat the command:",
		command("rm", "-r", absolute(filepath.Join(dir, "member"))))
}

// CanStage reports whether [Stage] accepts dir: it has no subdirectory "member", and no node that is still in use.
func CanStage(dir string) bool {
	if _, err := os.Lstat(filepath.Join(dir, "member")); !fsys.IsMissing(err) {
		return false
	}
	r, err := loadRecord(dir)
	return err == nil && (!hasNode(dir) || r.wasRemoved(dir) && checkStopped(dir) == nil)
}

// Stage creates the subdirectory "member" in dir, with a snapshot that [Prepare] restores. As after etcd's own etcdutl,
// the node takes its name and the name of its cluster from its first start, so the result has no IDs. alone is the name
// of the only member in etcdutl's --initial-cluster, or "". A node with that name ignores its configured seeds.
// opt.BumpRevision must not be nil.
func Stage(ctx context.Context, file *snapshot.File, dir string, opt restore.Options, alone string) (out restore.Result, err error) {
	defer keepOwner(dir)()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return out, err
	}
	err = snapshot.UseScratch(fsys.OS, dir, func(scratch string) error {
		// Try the restore first, so that a start replaces a member's data only by a snapshot that is known to load.
		trial := filepath.Join(scratch, "trial")
		if out, err = restore.Run(ctx, restore.Opened{File: file}, trial, opt); err != nil {
			return err
		}
		settings, _ := json.Marshal(staged{
			Sum: hex.EncodeToString(file.Sum), Seeds: opt.Seeds, Alone: alone,
			BumpRevision: out.BumpRevision, MarkCompacted: out.MarkCompacted,
		})
		err := cmp.Or(os.RemoveAll(trial), createStub(scratch, stagedStubText), etcddir.WriteFile(filepath.Join(scratch, stagedFile), settings))
		if err != nil {
			return err
		}
		path := filepath.Join(scratch, stagedSnapshot)
		err = fsys.ReplaceFile(fsys.OS, path, path+".tmp", func(w fsys.File) error {
			return file.ReadPlain(ctx, func(r io.Reader) error {
				_, err := io.Copy(w, r)
				return err
			})
		})
		if err != nil {
			return err
		}
		return moveMember(scratch, dir)
	})
	out.Restoration = muster.Restoration{Dir: dir, Name: out.Name, Cluster: out.Cluster, Index: out.Index, Backup: out.Backup}
	return out, err
}

// restoreStaged is the part of [Prepare] that replaces the node by the snapshot that [Stage] has left. It updates r.
func (s Start) restoreStaged(ctx context.Context, r *memberRecord) error {
	dir := s.Node.DataDir
	if !s.Node.Role.MayLead() {
		return refuse(fmt.Errorf("%s has a restored snapshot, which a %s can't use", dir, s.Node.Role), "Give it an empty data directory.")
	}
	if !r.dryRun {
		s.Log.Info("restoring the snapshot that etcdutl has left", "file", s.path(stagedSnapshot))
	}
	file, settings, err := openStaged(ctx, dir)
	if errors.Is(err, os.ErrPermission) || ctx.Err() != nil {
		return cmp.Or(ctx.Err(), err)
	}
	if err != nil {
		return refuse(fmt.Errorf("the restored files in %s are incomplete or damaged: %w", s.path("member"), err),
			"Restore the snapshot again, and replace that subdirectory as a whole.")
	}
	defer file.Close()
	if r.dryRun {
		return errNewData
	}
	if s.givesUp(ctx, settings.Seeds) {
		settings.Seeds, settings.Alone = "", s.Node.Name
	}
	out, err := restore.Run(ctx, restore.Opened{File: file}, dir, restore.Options{
		Name: s.Node.Name, Cluster: s.Node.Cluster, Seeds: settings.Seeds,
		BumpRevision: &settings.BumpRevision, MarkCompacted: &settings.MarkCompacted,
		BeforeWrite: func() error {
			// Fail early if the files are read-only. The snapshot would stay, and each start would move another node away.
			if err := cmp.Or(writeText(s.path(placeholderFile), placeholderText), createStub(dir, stagedStubText)); err != nil {
				return err
			}
			return replaceNode(dir, r, memberRecord{FixedFounders: settings.Seeds != "" || settings.Alone == s.Node.Name}, s.Log)
		},
	})
	if err != nil {
		return err
	}
	if err := createStub(dir, stubText); err != nil {
		return err
	}
	now, err := inspectMember(dir)
	if err != nil {
		return err
	}
	if err := r.adopt(dir, now); err != nil {
		return err
	}
	// The removal must be durable before the node takes a write. Until then, the next start repeats the restore.
	if err := os.Remove(s.path(stagedSnapshot)); err != nil {
		return err
	}
	s.Log.Info("restored the snapshot", "revision", out.StartRevision, "alarms", out.Alarms)
	return cmp.Or(fsys.SyncDir(fsys.OS, s.path("member/snap")), os.Remove(s.path(stagedFile)))
}

// openStaged opens and verifies the snapshot that [Stage] has left in dir.
func openStaged(ctx context.Context, dir string) (_ *snapshot.File, settings staged, _ error) {
	b, err := os.ReadFile(filepath.Join(dir, stagedFile))
	if err = cmp.Or(err, json.Unmarshal(b, &settings)); err != nil {
		return nil, settings, err
	}
	in, err := os.Open(filepath.Join(dir, stagedSnapshot))
	if err != nil {
		return nil, settings, err
	}
	defer in.Close()
	// A copy of etcd's database has no checksum of its own, so compare the checksum that Stage has recorded.
	file, err := snapshot.Open(ctx, in, snapshot.Options{SkipHashCheck: true, TempDir: dir})
	if err == nil && hex.EncodeToString(file.Sum) != settings.Sum {
		file.Close()
		return nil, settings, errors.New("the snapshot has another checksum than etcdutl has recorded")
	}
	return file, settings, err
}
