package process

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A new node has an empty store until it has caught up. Nobody may take that for a cluster without users.
func TestNobodyIsRootAtAJoiningNode(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	dir := newTokenDirectory(t, testproc.Muster(t))
	token, audit := filepath.Join(dir, "token"), filepath.Join(dir, "audit.log")
	n1, n2 := newMember(t, "n1"), newMember(t, "n2")
	n1.Flags = []string{"--single", "--token-file", token, "--bcrypt-cost", "4", "--audit-log", audit}
	n1.start()
	succeeds(t, n1, "user", "add", "root:secret", "--token-file", token)
	succeeds(t, n1, "auth", "enable", "--token-file", token)
	n1.term()

	plain := loopback.Addrs(t, 1)[0]
	n2.start("--join-only", "--seeds", n1.Peer, "--token-file", token, "--listen", n2.Client+",http://"+plain)
	succeeds(t, n2, "version", "--token-file", token)
	tryRoot := func() {
		t.Helper()
		for _, command := range [][]string{{"cert", "client", "root", "--dir", dir}, {"token", "create"}} {
			if out, code := muster(t, append(command, "--endpoint", "http://"+plain)...); code == 0 {
				t.Fatalf("%q has succeeded without credentials: %s", command, out)
			}
		}
	}
	tryRoot()
	n1.start()
	eventually(t, "n2 has joined", func() bool {
		tryRoot()
		_, code := muster(t, "token", "list", "--user", "root:secret", "--endpoint", "http://"+plain)
		return code == 0
	})
	expectRecords(t, audit, `"action":"MemberJoined".*"name":"n2"`)
}

func TestAuditLogShowsBackupsAndExports(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	audit, target := filepath.Join(dir, "audit.log"), filepath.Join(dir, "backups")
	m := startSingle(t, "n1", "--audit-log", audit, "--audit-reads=false")
	succeeds(t, m, "put", "k", "v")
	succeeds(t, m, "backup", "set", "--to", target)
	succeeds(t, m, "backup", "now")
	succeeds(t, m, "backup", "export", filepath.Join(dir, "export.db"))
	token, _ := muster(t, "token", "new")
	muster(t, "remove", strings.TrimSpace(token), "--endpoint", m.Client)
	expectRecords(t, audit, `"action":"POST /v1/backup","result":"ok".*"target":"`+regexp.QuoteMeta(target),
		`"action":"GET /v1/backup/file","result":"ok".*"query_name":`, `"action":"POST /v1/members/REDACTED/remove"`)
}

// expectRecords waits until an audit log has a record that matches each pattern.
func expectRecords(t *testing.T, file string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		eventually(t, "the audit log has "+pattern, func() bool {
			b, _ := os.ReadFile(file)
			return regexp.MustCompile(pattern).Match(b)
		})
	}
}
