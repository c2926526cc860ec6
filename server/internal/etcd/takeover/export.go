package takeover

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// exportDir is the subdirectory in which Export prepares etcd's files. Export locks it like a node's data directory.
const exportDir = "etcd-export.tmp"

// checkNoExport returns an error if [Export] is running on a data directory.
func checkNoExport(dir string) error {
	if _, running := errors.AsType[*Refusal](checkStopped(filepath.Join(dir, exportDir))); running {
		return refuse(fmt.Errorf("`muster export-etcd` is running on %s", dir), "Wait until it has ended.")
	}
	return nil
}

// ExportOptions configures [Export].
type ExportOptions struct {
	// Members has the peer URLs of etcd's members, by name. Default: the node's voters.
	Members map[string][]string
	// WALDir is etcd's flag --wal-dir. Default: the last value that the node was imported or started with.
	WALDir   string
	Progress func(percent int) // may be nil
	Log      *slog.Logger
}

// Exported describes the data directory that [Export] has made.
type Exported struct {
	// Unchanged is set if the directory already was an etcd data directory. The other fields are then not set.
	Unchanged bool `json:"unchanged,omitempty"`
	// Original is set if etcd's original files were put back, because the muster node had never served. Of the other
	// fields, only MovedTo is then set.
	Original bool `json:"original,omitempty"`

	Name      string   `json:"name,omitempty"`
	Members   []string `json:"members,omitempty"`
	ClusterID string   `json:"cluster_id,omitempty"` // etcd's, in hexadecimal
	Revision  int64    `json:"revision,omitempty"`
	LastTerm  uint64   `json:"last_term,omitempty"` // of the node's log
	LastIndex uint64   `json:"last_index,omitempty"`
	WALDir    string   `json:"wal_dir,omitempty"`  // "" if the log is in member/wal
	MovedTo   string   `json:"moved_to,omitempty"` // the subdirectory with the node's files
}

// Export converts the directory of a stopped node into an etcd data directory with the node's current data. It moves
// the node's files to a subdirectory. After a crash, the next call continues.
//
// Each member is exported separately, and some may lack the latest writes. So the new etcd cluster ID is a hash of the
// data and the voters, and only members with identical data can form a cluster. That cluster needs a majority of the
// former voters. Every majority includes a voter that has all acknowledged writes, so none of those is lost.
func Export(ctx context.Context, dir string, opt ExportOptions) (out Exported, err error) {
	if err := cmp.Or(snapshot.CheckStore(ctx, dir), checkNoExport(dir), checkNotStaged(dir)); err != nil {
		return out, err
	}
	defer keepOwner(dir)()
	r, err := resumeRecord(dir, opt.Log)
	if err != nil {
		return out, err
	}
	now, err := inspectMember(dir)
	if err != nil || !hasNode(dir) && now.hasEtcdFiles() && now.mark.ID == "" {
		return Exported{Unchanged: true}, err
	}
	started := recovery.LastStart(dir)
	if started.IsZero() {
		return out, refuse(fmt.Errorf("%s has no data of muster", dir), "Give the data directory of a stopped member.")
	}
	if err := checkStopped(dir); err != nil {
		return out, err
	}
	stored, err := muster.Inspect(dir)
	if err != nil {
		return out, snapshot.ExplainDirectory(ctx, dir, err)
	}
	if !KeepsNode(dir) {
		s := Start{Node: &muster.Config{DataDir: dir}}
		return out, refuse(fmt.Errorf("%s was replaced, removed or used by etcd after muster's last start", s.path("member")),
			"To export muster's data all the same, run this, and repeat the command:", s.forgetCommand(now.hasEtcdFiles()))
	}
	if r.Imported && stored.Restored && stored.Stage != "accepted" && IsDirectory(filepath.Join(dir, r.EtcdFiles)) {
		return undoImport(dir, &r, now)
	}
	members, err := etcdMembers(&stored, r.PeerURL, opt.Members)
	if err != nil {
		return out, err
	}
	opt.WALDir = cmp.Or(opt.WALDir, r.WALDir)
	walDir, err := chooseWALDir(dir, opt.WALDir)
	if err != nil {
		return out, err
	}
	defer fsys.OwnerOf(fsys.OS, dir).Keep(walDir)()
	staging := filepath.Join(dir, exportDir)
	if err := cmp.Or(os.RemoveAll(staging), ballast.Remove(fsys.OS, dir), os.Mkdir(staging, 0o700)); err != nil {
		return out, err
	}
	lock, err := lockNode(staging)
	if err != nil {
		return out, err
	}
	defer lock.Close()
	// NFS and FUSE can't delete a directory while a file in it is open.
	removeStaging := func() error { return errors.Join(lock.Close(), fsys.OS.RemoveAll(staging)) }
	revision, sum, err := stageDatabase(ctx, dir, staging, opt)
	if err != nil {
		return out, errors.Join(err, removeStaging())
	}
	c := newEtcdCluster(stored.Name, members, fmt.Sprint(revision, sum))
	err = etcddir.Create(staging, walDir, c)
	if err == nil && !recovery.LastStart(dir).Equal(started) {
		err = refuse(errors.New("the node was started during the export"), "Stop it, and repeat the command.")
	}
	if err != nil {
		return out, errors.Join(err, removeStaging())
	}
	movedTo, err := handOver(dir, &r, now, exportDir)
	if err != nil {
		return out, err
	}
	_ = removeStaging() // only the lock file can be left
	return Exported{
		Name:      stored.Name,
		Members:   slices.Sorted(maps.Keys(members)),
		ClusterID: fmt.Sprintf("%x", c.ID),
		Revision:  revision,
		LastTerm:  stored.LastTerm,
		LastIndex: stored.LastIndex,
		WALDir:    opt.WALDir,
		MovedTo:   movedTo,
	}, nil
}

// undoImport puts back the etcd files from which a node was imported. They are still up to date, because the node has
// never been part of a cluster.
func undoImport(dir string, r *memberRecord, now memberDir) (Exported, error) {
	if err := os.RemoveAll(filepath.Join(dir, r.EtcdFiles, markFile)); err != nil {
		return Exported{}, err
	}
	movedTo, err := handOver(dir, r, now, r.EtcdFiles)
	return Exported{Original: true, MovedTo: movedTo}, err
}

// handOver moves muster's files out of etcd's way, and returns their new location. The now argument describes the
// current "member" subdirectory. If from != "", that subdirectory is replaced with from/member.
func handOver(dir string, r *memberRecord, now memberDir, from string) (string, error) {
	var next memberRecord
	switch {
	case from == "":
	case now.hasEtcdFiles():
		next = memberRecord{Member: now, Swap: swap{In: from, Out: etcdPrefix + timestamp()}}
	default: // the stub is deleted with from
		next = memberRecord{Member: now, Swap: swap{In: from, Out: filepath.Join(from, "stub")}}
	}
	if err := replaceNode(dir, r, next, slog.New(slog.DiscardHandler)); err != nil {
		return "", err
	}
	return filepath.Join(dir, r.Retired[len(r.Retired)-1].Dir), nil
}

// etcdMembers returns the members of the exported etcd cluster, as a map from name to peer URLs. ownURL is this node's
// peer URL at its last start, or "" if unknown. The given map holds the --initial-cluster flag, and may be nil.
func etcdMembers(stored *muster.Inspection, ownURL string, given map[string][]string) (map[string][]string, error) {
	voters := map[string][]string{}
	var list []string
	scheme, ownAddr, known := strings.Cut(ownURL, "://")
	for _, m := range stored.Members {
		if m.ID == stored.ID { // a restored member adds its address to the log only after a while
			m.PeerAddr = cmp.Or(m.PeerAddr, ownAddr)
		}
		if m.Role == cluster.Voter && m.NodeRole.StoresData() && !stored.Restored {
			voters[m.Name] = []string{cmp.Or(scheme, "http") + "://" + cmp.Or(m.MovesTo, m.PeerAddr, "HOST:PORT")}
			known = known && m.PeerAddr != ""
			list = append(list, m.Name+"="+voters[m.Name][0])
		}
	}
	askForMembers := func(cause string) error {
		return refuse(errors.New(cause), "Add etcd's peer URLs, with https if etcd uses TLS, and etcd's --wal-dir if it has one:",
			command("muster", "export-etcd", "--data-dir", absolute(stored.Dir),
				"--initial-cluster", cmp.Or(strings.Join(list, ","), stored.Name+"=http://HOST:PORT")))
	}
	const addLater = "Export the voters instead. Then empty this directory, and add the member to etcd with `etcdctl member add`."
	switch {
	case stored.Restored && given[stored.Name] == nil:
		return nil, askForMembers("this node has not founded its cluster yet, so it doesn't know the members")
	case stored.Restored:
		return given, nil
	case voters[stored.Name] == nil || stored.Role() != cluster.Voter:
		return nil, refuse(fmt.Errorf("%s is no voter with data, so it may lack acknowledged writes", stored.Name), addLater)
	case stored.Outdated != "":
		return nil, refuse(fmt.Errorf("the data of %s is outdated: %s", stored.Name, stored.Outdated), addLater)
	case stored.NeedsOutdated():
		return nil, refuse(fmt.Errorf("the data of %s can't be used: %s", stored.Name, stored.Unfit), addLater)
	case stored.Joint || stored.LogInDoubt || len(list) > len(voters):
		return nil, refuse(errors.New("this member was stopped during a change of the members, or the end of its log is incomplete"),
			"Start the cluster, wait until `muster why` reports nothing, stop it, and repeat the command.")
	case given == nil && !known:
		return nil, askForMembers("the data directory doesn't have the members' peer URLs")
	case given == nil:
		return voters, nil
	case !slices.Equal(slices.Sorted(maps.Keys(given)), slices.Sorted(maps.Keys(voters))):
		return nil, askForMembers("--initial-cluster must list exactly the voters, because only a majority of them has every write; " +
			"if the others are lost, run `muster recover force-new` first")
	}
	return given, nil
}

// stageDatabase exports the muster data directory dir as an etcd database in the staging directory. It returns the
// revision and hash of the exported data.
func stageDatabase(ctx context.Context, dir, staging string, opt ExportOptions) (revision int64, sum uint32, err error) {
	db := etcddir.Database(staging)
	if err := os.MkdirAll(filepath.Dir(db), 0o700); err != nil {
		return 0, 0, err
	}
	saved, err := snapshot.Salvage(ctx, dir, db, snapshot.SalvageOptions{Progress: opt.Progress, Inspect: func(s *kv.Store) (err error) {
		if n := len(s.Quotas()); n > 0 {
			opt.Log.Warn("etcd has no quotas for prefixes, so they no longer apply", "quotas", n)
		}
		if slices.ContainsFunc(s.Alarms(), isCorruption) {
			return refuse(errors.New("the alarm CORRUPT is raised, so this member's data may be wrong"),
				"Start the cluster, and do what `muster why` says.")
		}
		if s.JumpDue() {
			return refuse(errors.New("the restored cluster has not raised its revision yet, so etcd would reuse revisions"),
				"Start the cluster once, and repeat the command.")
		}
		sum, revision, err = s.HashContent(ctx)
		return err
	}})
	switch {
	case err != nil:
		return 0, 0, err
	case saved.BetterCopy != "":
		return 0, 0, refuse(fmt.Errorf("this member lacks acknowledged writes that %s has", saved.BetterCopy),
			"Start both members, wait until `muster why` reports nothing, stop them, and repeat the command.")
	case !saved.Complete:
		return 0, 0, refuse(fmt.Errorf("%s is damaged, and lacks %s", dir, saved.Missing()[0]),
			"To take what is intact, run this, and restore the file with etcdutl:",
			command("muster", "snapshot", "save", "saved.db", "--data-dir", absolute(dir)))
	}
	return revision, sum, os.Truncate(db, saved.Bytes-snapshot.ChecksumLen)
}

func isCorruption(a *pb.AlarmMember) bool {
	return a.Alarm == pb.AlarmType_CORRUPT && a.MemberID != etcdsnap.MigrationAlarm
}

// newEtcdCluster derives etcd's IDs from the members' names and a description of the data.
func newEtcdCluster(self string, members map[string][]string, data string) etcddir.Cluster {
	id := func(name string) uint64 {
		sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", data, slices.Sorted(maps.Keys(members)), name))
		return binary.BigEndian.Uint64(sum[:])
	}
	c := etcddir.Cluster{ID: id(""), Self: id(self), Members: map[uint64]etcddir.Member{}}
	for name, urls := range members {
		c.Members[id(name)] = etcddir.Member{Name: name, PeerURLs: urls}
	}
	return c
}

// chooseWALDir returns the directory to which Export must write the log, given etcd's flag --wal-dir.
func chooseWALDir(dir, flag string) (string, error) {
	member := absolute(filepath.Join(dir, "member"))
	flag = absolute(cmp.Or(flag, filepath.Join(member, "wal")))
	if inside, err := filepath.Rel(member, flag); err == nil && filepath.IsLocal(inside) {
		return filepath.Join(dir, exportDir, "member", inside), nil
	}
	const otherwise = "If etcd will have another --wal-dir, give it to this command too."
	if _, err := os.Stat(filepath.Dir(flag)); err != nil {
		return "", refuse(fmt.Errorf("can't write etcd's log to %s: %w", flag, err), otherwise)
	}
	if etcddir.HasLog(flag) {
		return "", refuse(fmt.Errorf("etcd's --wal-dir %s has a log that doesn't belong to the current data", flag),
			otherwise, "Otherwise move that log away, and repeat the command:", command("mv", flag, flag+"."+timestamp()))
	}
	return flag, nil
}
