package process

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// This file tests what releases have had since 0.4.0: quotas, and backups with a catalog, merged files and holds.

const (
	// quotaKeys is the limit of the prefix /keys/. It is above the number of files of changes from which they are
	// merged.
	quotaKeys = 20
	// heldKeys is the number of keys with that prefix at the hold "early".
	heldKeys = 10
)

// command runs a command of m's program against m until it succeeds, and returns its standard output.
func (m *member) command(args ...string) string {
	m.t.Helper()
	return outputOf(m.t, m.Program, append(args, "--endpoint", m.Client)...)
}

// backupRecord is a part of the response of /v1/backup.
type backupRecord struct {
	Series   string
	Settings struct{ Grace string }
	Shipped  struct{ Revision int64 }
	Holds    []struct{ Name string }
}

func (m *member) backupRecord() (r backupRecord) {
	m.t.Helper()
	eventually(m.t, m.Name+" has a series of backups", func() bool { return m.get("/v1/backup", &r) == nil && r.Series != "" })
	return r
}

// putAndShip writes a key as fill does, and waits until the key is on the backup target.
func putAndShip(t *testing.T, m *member, c *clientv3.Client, prefix string, i int) (revision int64) {
	t.Helper()
	key := fmt.Sprint(prefix, i)
	put(t, c, key, "value of "+key)
	r, err := c.Get(t.Context(), key, clientv3.WithSerializable())
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, key+" is on the target", func() bool { return m.backupRecord().Shipped.Revision >= r.Header.Revision })
	return r.Header.Revision
}

// fillQuotaWithBackups switches backups on, and fills a quota of /keys/. Afterwards the hold "early" can be restored
// only from a merged file, and the newest full backup has the quota.
func fillQuotaWithBackups(t *testing.T, m *member, target string) {
	t.Helper()
	m.command("backup", "set", "--to", target, "--max-loss", "200ms", "--grace", "0s")
	m.command("backup", "now")
	m.command("quota", "set", "/keys/", "--keys", fmt.Sprint(quotaKeys))
	c := dial(t, m)
	var held int64
	for i := range quotaKeys {
		if revision := putAndShip(t, m, c, "/keys/", i); i == heldKeys-1 {
			held = revision
		}
	}
	m.command("backup", "now")
	putAndShip(t, m, c, "/after/", 0) // the file with the newest state is never deleted
	eventually(t, "a merged file has replaced the held changes", func() bool {
		merged, _ := filepath.Glob(filepath.Join(target, "*", "merged", "*.merged"))
		small, _ := filepath.Glob(filepath.Join(target, "*", "changes", fmt.Sprintf("*_r%d_*", held)))
		return len(merged) > 0 && len(small) == 0
	})
	m.command("backup", "set", "--grace", "48h")
	m.command("backup", "hold", "early", "--at-revision", fmt.Sprint(held))
}

// expectQuotas waits until m lists exactly the given quotas. Each is a prefix, and the use and the limit of its keys
// and of its bytes.
func expectQuotas(t *testing.T, m *member, want ...string) {
	t.Helper()
	var got []string
	eventually(t, m.Name+" has counted the keys of its quotas", func() bool {
		var list struct {
			Quotas []struct {
				Name        string
				Keys, Bytes int
				MaxKeys     int `json:"max_keys"`
				MaxBytes    int `json:"max_bytes"`
				Counting    bool
			}
		}
		if err := json.Unmarshal([]byte(m.command("quota", "list", "--output=json")), &list); err != nil {
			t.Fatal(err)
		}
		got = nil
		for _, q := range list.Quotas {
			if q.Counting {
				return false
			}
			got = append(got, fmt.Sprintf("%s %d/%d %d/%d", q.Name, q.Keys, q.MaxKeys, q.Bytes, q.MaxBytes))
		}
		return true
	})
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Fatalf("%s has the quotas %q, want %q", m.Name, got, want)
	}
}

// These are the quotas of /keys/ after fillQuotaWithBackups and at its hold, for expectQuotas.
const fullQuota, heldQuota = "/keys/ 20/20 480/0", "/keys/ 10/20 230/0"

// expectRefusedByQuota checks that m refuses a put because of a quota.
func expectRefusedByQuota(t *testing.T, m *member, key, value string) {
	t.Helper()
	c := dial(t, m)
	eventually(t, m.Name+" refuses "+key, func() bool {
		_, err := c.Put(t.Context(), key, value)
		if err == nil {
			t.Fatalf("%s accepts %s", m.Name, key)
		}
		return strings.Contains(err.Error(), "would exceed its quota")
	})
}

// restoreWith restores a new member with the given program, and starts it. source selects what is restored.
func restoreWith(t *testing.T, program string, source ...string) *member {
	t.Helper()
	m := newMember(t, "restored")
	m.Program = program
	runProgram(t, program, append([]string{"restore", "--name", m.Name, "--data-dir", m.Dir}, source...)...)
	m.start()
	return m
}

// expectHeldState checks that the given program restores the hold of fillQuotaWithBackups.
func expectHeldState(t *testing.T, program, series string) {
	t.Helper()
	m := restoreWith(t, program, "--from", series, "--at-hold", "early")
	defer m.Kill()
	expectQuotas(t, m, heldQuota)
	full(t, dial(t, m), "/keys/", heldKeys)
}

// expectReleasedQuotas checks that m has the keys and the quotas of makeQuotaFiles, and enforces the quotas.
func expectReleasedQuotas(t *testing.T, m *member) {
	t.Helper()
	expectQuotas(t, m, "/bytes/ 1/0 25/100", fullQuota)
	c := dial(t, m)
	full(t, c, "/keys/", quotaKeys)
	full(t, c, "/bytes/", 1)
	expectRefusedByQuota(t, m, "/keys/more", "")
	expectRefusedByQuota(t, m, "/bytes/more", strings.Repeat("x", 100))
}

// Today's build restores the quotas in a snapshot file of a release.
func TestReleasedSnapshotFileWithQuotas(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "quotas.tar.gz") {
		file := filepath.Join(unpacked(t, release, "quotas.tar.gz"), "store.snapshot")
		expectReleasedQuotas(t, restoreWith(t, testproc.Muster(t), file))
	}
}

// Today's build reads every file of a release's backups with quotas. It restores the newest state, and a hold, whose
// name is only in the catalog and whose state is only in a merged file.
func TestReleasedBackupsWithCatalog(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "quotas.tar.gz") {
		today, target := testproc.Muster(t), filepath.Join(unpacked(t, release, "quotas.tar.gz"), "target")
		runProgram(t, today, "backup", "verify", "--from", target)
		expectHeldState(t, today, target)
		expectReleasedQuotas(t, restoreWith(t, today, "--from", target))
	}
}

// Today's build opens a release's data directory with quotas and holds, and takes backups of it again. The directory
// is a copy, so these backups may be a new series. TestRollingUpgradeWithWitnessAndQuotas continues a series.
func TestReleasedDirectoryWithQuotas(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "quotas.tar.gz") {
		files, m := unpacked(t, release, "quotas.tar.gz"), newMember(t, "n1")
		m.Dir = filepath.Join(files, "n1")
		target := filepath.Join(files, "target")
		m.start("--backup-allow", target) // the directory names another target
		expectReleasedQuotas(t, m)
		before := m.backupRecord()
		if len(before.Holds) != 1 || before.Holds[0].Name != "early" || before.Settings.Grace != "48h" {
			t.Errorf("%s: the backups have the record %+v", release, before)
		}

		m.command("backup", "set", "--to", target)
		m.command("backup", "now")
		putAndShip(t, m, dial(t, m), "/today/", 0)
		restored := restoreWith(t, m.Program, "--from", filepath.Join(target, m.backupRecord().Series))
		expectReleasedQuotas(t, restored)
		full(t, dial(t, restored), "/today/", 1)
		expectHeldState(t, m.Program, filepath.Join(target, before.Series))
	}
}

// makeQuotaFiles writes what the tests above read.
func makeQuotaFiles(t *testing.T, program, out string) {
	t.Helper()
	files, m := t.TempDir(), newMember(t, "n1", "--single", "--snapshot-log-bytes", "65536")
	m.Program, m.Dir = program, filepath.Join(files, "n1")
	m.start()
	target := filepath.Join(files, "target")
	if err := os.Mkdir(target, 0o700); err != nil {
		t.Fatal(err)
	}
	fillQuotaWithBackups(t, m, target)
	c := dial(t, m)
	put(t, c, "large", strings.Repeat("large ", 20_000)) // the log is compacted here
	m.command("quota", "set", "/bytes/", "--bytes", "100")
	m.command("quota", "set", "/deleted/", "--keys", "1")
	m.command("quota", "delete", "/deleted/")
	putAndShip(t, m, c, "/bytes/", 0)
	eventually(t, "the catalog has the hold", func() bool {
		return strings.Contains(runProgram(t, program, "backup", "list", "--from", target), "early")
	})
	m.command("snapshot", "save", filepath.Join(files, "store.snapshot"))
	m.command("backup", "off") // otherwise a copy of the directory would write to this path
	m.Kill()
	pack(t, files, filepath.Join(out, "quotas.tar.gz"))
}
