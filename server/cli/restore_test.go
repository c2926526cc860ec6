package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/restore"
)

const releasedFiles = "../../test/process/testdata/released/"

// restoreInputs holds one path for each kind of input.
type restoreInputs struct{ snapshot, member, target, etcd string }

// newRestoreInputs returns inputs at revision 2, except that etcd's directory is empty.
func newRestoreInputs(t testing.TB) (backupUser, restoreInputs) {
	etcd := newEtcdMember(t, "a")
	etcd.restore()
	in := restoreInputs{filepath.Join(t.TempDir(), "a.db"), t.TempDir(), t.TempDir(), etcd.dir}
	addr, stop := alone(t, "n1", in.member)
	defer stop()
	o := backupUser{t, addr}
	for _, line := range []string{"put /a 1", "backup set --to " + in.target, "backup now", "snapshot save " + in.snapshot} {
		o.try(cmdline.ExitOK, line)
	}
	return o, in
}

func TestEveryRestoreReportsRevisionsAndBackups(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, in := newRestoreInputs(t)
		for _, c := range []struct {
			command   string
			kind      restore.Kind
			revision  int64
			continues string
		}{
			{"restore " + in.snapshot, restore.KindSnapshot, 2, "above all earlier revisions"},
			{"snapshot restore " + in.snapshot, restore.KindSnapshot, 2, "above all earlier revisions"},
			{"restore " + in.member, restore.KindMember, 2, "above all earlier revisions"},
			{"restore " + in.etcd, restore.KindEtcd, 1, "from revision 1 with history"},
			{"restore --from " + in.target, restore.KindBackups, 2, "above all earlier revisions"},
		} {
			o.try(cmdline.ExitOK, c.command+" --data-dir "+t.TempDir(), c.continues, "muster backup set", "alarms")
			o.try(cmdline.ExitOK, c.command+" --bump-revision 0 --data-dir "+t.TempDir(), fmt.Sprintf("from revision %d with history", c.revision))
			var r restore.Result
			o.decode(cmdline.ExitOK, c.command+" --bump-revision 7 --data-dir "+t.TempDir(), &r)
			if r.Source != c.kind || r.Revision != c.revision || r.StartRevision != c.revision+7 || r.Jump ||
				!r.MarkCompacted || r.Backups != "off" {
				t.Errorf("%s: %+v", c.command, r)
			}
		}
	})
}

// A watcher that has seen a revision of one restored cluster must not find it again in the next one.
func TestEachRestoreBeginsAboveTheLast(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		_, in := newRestoreInputs(t)
		seen := int64(2)
		for _, source := range []string{in.snapshot, in.snapshot, "--from " + in.target, "--from " + in.target, in.member} {
			time.Sleep(time.Second)
			o, dir := backupUser{TB: t}, t.TempDir()
			o.try(cmdline.ExitOK, "restore "+source+" --name a --data-dir "+dir)
			var stop func()
			o.endpoint, stop = alone(t, "a", dir)
			o.try(cmdline.ExitFailed, fmt.Sprint("get /a --rev ", seen), "compacted")
			revision, _ := strconv.ParseInt(o.find(`revision (\d+)`, o.try(cmdline.ExitOK, "put /a 1")), 10, 64)
			if revision < seen+10_000 {
				t.Errorf("after restore %s, a write has revision %d; clients have seen %d", source, revision, seen)
			}
			seen = revision
			stop()
		}
	})
}

// Restored nodes found a cluster together only if their IDs are equal. An earlier release has printed these, except for
// the backups: since release 0.7.0, their restore begins with a backup record.
func TestRestoredNodesAgreeWithThoseOfEarlierReleases(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		etcd := newEtcdMember(t, "a")
		etcd.restore()
		for source, want := range map[string]string{
			releasedFiles + "cfc75f0/store.snapshot":                      "042b143b3e424cf5dba016ff",
			releasedFiles + "a3e23442/store.snapshot":                     "d94d7fa514cc4163b99eb078",
			"../../server/internal/backup/archive/testdata/format1/plain": "3b802375a8df771e8e4717a7",
			etcd.dir: "fae42d3e6dcd67d3bec3426b",
		} {
			var r restore.Result
			backupUser{TB: t}.decode(cmdline.ExitOK, "restore "+source+" --bump-revision 7 --mark-compacted --data-dir "+t.TempDir(), &r)
			if r.Backup != want {
				t.Errorf("%s has the ID %s, want %s", source, r.Backup, want)
			}
		}
	})
}

func TestEveryReaderNamesEveryFormat(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		o, in := newRestoreInputs(t)
		fulls, _ := filepath.Glob(filepath.Join(in.target, "*", "full", "*.full"))
		series := filepath.Dir(filepath.Dir(fulls[0]))
		full, _ := os.ReadFile(fulls[0])
		key, dir := filepath.Join(t.TempDir(), "key"), filepath.Join(t.TempDir(), "new")
		o.try(cmdline.ExitOK, "backup keygen "+key)
		readers := map[string]string{
			"status":  "snapshot status",
			"print":   "snapshot print",
			"etcdutl": "snapshot restore --data-dir " + dir,
			"restore": "restore --data-dir " + dir,
			"from":    "restore --data-dir " + dir + " --from",
			"list":    "backup list --from",
			"inspect": "recover inspect --data-dir",
			"save":    "snapshot save " + dir + ".db --data-dir",
		}
		for _, c := range []struct{ path, says, readBy string }{
			{in.snapshot, "muster restore " + in.snapshot, "status etcdutl restore"},
			{releasedFiles + "cfc75f0/store.snapshot", "muster 0.1.0", "status etcdutl restore"},
			{releasedFiles + "a3e23442/typed.backup", "muster.RestoreFrom; if the program uses package typed, `muster snapshot print", "print status etcdutl restore"},
			{fulls[0], "restore --from " + series + "`", ""},
			{filepath.Dir(fulls[0]), "restore --from " + series + "`", ""},
			{fileWith(t, string(full)), "one file of a series", ""},
			{series, "a series of backups", "restore from list"},
			{in.target, "a target with backups", "restore from list"},
			{in.member, "directory of a muster member", "etcdutl restore inspect save"},
			{filepath.Join(in.member, "log", "00000001.log"), "--data-dir " + in.member + "`", ""},
			{in.etcd, "directory of etcd", "etcdutl restore"},
			{key, "--identity " + key, ""},
		} {
			for name, command := range readers {
				if strings.Contains(c.readBy, name) {
					continue
				}
				code, _, stderr := o.run(command + " " + c.path)
				if code == cmdline.ExitOK || !strings.Contains(stderr, c.says) || strings.Contains(stderr, "damaged") {
					t.Errorf("%s %s: exit %d, want %q: %s", command, c.path, code, c.says, stderr)
				}
			}
			f, err := os.Open(c.path)
			if err != nil {
				t.Fatal(err)
			}
			_, err = muster.RestoreFrom(t.TempDir(), muster.RestoreOptions{}, f)
			f.Close()
			if !strings.Contains(c.readBy, "print") && (!errors.Is(err, muster.ErrBadBackup) || !strings.Contains(err.Error(), c.says)) {
				t.Errorf("RestoreFrom %s: %v, want %q", c.path, err, c.says)
			}
		}
	})
}
