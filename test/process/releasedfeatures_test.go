package process

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// This file tests what releases have had since 0.3.0: tokens, backups on a target, and package typed.

// releasesWith returns the directories of releasedData that have the named file.
func releasesWith(t *testing.T, file string) []string {
	t.Helper()
	all := slices.DeleteFunc(releases(), func(release string) bool {
		_, err := os.Stat(filepath.Join(release, file))
		return err != nil
	})
	if len(all) == 0 {
		t.Fatalf("no release has %s", file)
	}
	return all
}

// outputOf runs a command of the given program until it exits with 0, and returns its standard output.
func outputOf(t *testing.T, program string, args ...string) string {
	t.Helper()
	var out []byte
	var stderr strings.Builder
	defer func() {
		if t.Failed() {
			t.Logf("muster %v: %s", args, &stderr)
		}
	}()
	eventually(t, fmt.Sprint(args, " succeeds"), func() bool {
		stderr.Reset()
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Stderr = &stderr
		var err error
		out, err = cmd.Output()
		return err == nil
	})
	return string(out)
}

// newTokenDirectory returns a directory that has a new cluster token in the file "token".
func newTokenDirectory(t *testing.T, program string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "token"), []byte(outputOf(t, program, "token", "new")), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// tokenCommand runs a command of the given program against m, with the token in dir.
func tokenCommand(m *member, program, dir string, args ...string) string {
	m.t.Helper()
	return outputOf(m.t, program, append(args, "--endpoint", m.Client, "--token-file", filepath.Join(dir, "token"))...)
}

// dialAsAlice returns a client of m with the certificate that `muster cert client alice` has written to dir.
func dialAsAlice(t *testing.T, m *member, dir string) *clientv3.Client {
	t.Helper()
	name := filepath.Join(dir, "alice")
	cert, err := tls.LoadX509KeyPair(name+".crt", name+".key")
	authority, _ := os.ReadFile(name + "-ca.crt")
	config := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: x509.NewCertPool()}
	if err != nil || !config.RootCAs.AppendCertsFromPEM(authority) {
		t.Fatalf("alice's files: %v", err)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + m.Client}, TLS: config, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Today's build opens the directory of a member that a release has founded with a token, and
// admits a node with that token.
func TestReleasedTokenDirectory(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "token.tar.gz") {
		dir := filepath.Join(t.TempDir(), "files")
		unpack(t, filepath.Join(release, "token.tar.gz"), dir)
		n1 := newMember(t, "n1", "--token-file", filepath.Join(dir, "token"))
		n1.Dir = filepath.Join(dir, "n1")
		n1.start()
		n2 := newMember(t, "n2", append(n1.Flags, "--join-only", "--seeds", n1.Peer)...)
		n2.start()
		for _, m := range []*member{n1, n2} {
			if got := tokenCommand(m, m.Program, dir, "get", "key"); !strings.Contains(got, "released") {
				t.Errorf("%s: %s has %q", release, m.Name, got)
			}
		}
	}
}

// makeTokenDirectory writes what TestReleasedTokenDirectory reads.
func makeTokenDirectory(t *testing.T, program, out string) {
	t.Helper()
	dir := newTokenDirectory(t, program)
	m := newMember(t, "n1", "--single", "--token-file", filepath.Join(dir, "token"))
	m.Program, m.Dir = program, filepath.Join(dir, "n1")
	m.start()
	tokenCommand(m, program, dir, "cert", "rotate") // so that the token alone doesn't yield the authority
	tokenCommand(m, program, dir, "cert", "retire")
	tokenCommand(m, program, dir, "put", "key", "released")
	m.Kill()
	pack(t, dir, filepath.Join(out, "token.tar.gz"))
}

// Today's build restores the full backup and the changes that a release has written to a target.
func TestReleasedBackupTarget(t *testing.T) {
	t.Parallel()
	for _, release := range releasesWith(t, "backups/target.tar.gz") {
		m, target := newMember(t, "n1"), filepath.Join(t.TempDir(), "target")
		unpack(t, filepath.Join(release, "backups/target.tar.gz"), target)
		if out, code := muster(t, "restore", "--from", target, "--bump-revision=0", "--data-dir", m.Dir, "--name", m.Name); code != 0 {
			t.Fatalf("exit code %d: %s", code, out)
		}
		m.start()
		sameContent(t, m, filepath.Join(release, "backups"))
	}
}

// awaitShipped waits until all earlier writes are on the target. status returns the output of
// `muster backup status --output json`.
func awaitShipped(t *testing.T, status func() string) {
	t.Helper()
	now := time.Now()
	eventually(t, "all changes are on the target", func() bool {
		var st backupStatus
		return json.Unmarshal([]byte(status()), &st) == nil && st.OK && st.Shipped.Time.After(now)
	})
}

// makeBackupTarget writes what TestReleasedBackupTarget reads.
func makeBackupTarget(t *testing.T, program, out string) {
	t.Helper()
	m, target := newMember(t, "n1", "--single", "--bcrypt-cost", "4"), t.TempDir()
	m.Program = program
	m.start()
	put(t, dial(t, m), "in the full backup", "x")
	outputOf(t, program, "backup", "set", "--to", target, "--max-loss", "500ms", "--endpoint", m.Client)
	outputOf(t, program, "backup", "now", "--endpoint", m.Client)
	writeReleased(t, dial(t, m))
	awaitShipped(t, func() string {
		return outputOf(t, program, "backup", "status", "--output=json", "--endpoint", m.Client, "--user", rootUser+":"+rootPassword)
	})
	out = filepath.Join(out, "backups")
	if err := os.Mkdir(out, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(out, "content.txt"), []byte(content(t, m)), 0o644); err != nil {
		t.Fatal(err)
	}
	m.term()
	pack(t, target, filepath.Join(out, "target.tar.gz"))
}

// A program that uses package typed opens the data directory, and restores the backup, that the same
// program has written with a released library. (See testdata/released/typed.)
func TestReleasedTypedFiles(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	program := filepath.Join(t.TempDir(), "typed")
	if err := testproc.Build(t.Context(), ".", program, "./"+releasedData+"/typed"); err != nil {
		t.Fatal(err)
	}
	for _, release := range releasesWith(t, "typed.tar.gz") {
		dir := filepath.Join(t.TempDir(), "data")
		unpack(t, filepath.Join(release, "typed.tar.gz"), dir)
		for want, args := range map[string][]string{
			"1\nmap[log:1 snapshot:2]\n": {"read", dir},
			"1\nmap[snapshot:2]\n":       {"restore", t.TempDir(), filepath.Join(release, "typed.backup")},
		} {
			cmd := exec.CommandContext(t.Context(), program, args...)
			cmd.Stderr = t.Output()
			if got, err := cmd.Output(); err != nil || string(got) != want {
				t.Errorf("%s: %s prints %q (%v), want %q", release, args[0], got, err, want)
			}
		}
	}
}

// makeTypedFiles writes what TestReleasedTypedFiles reads.
func makeTypedFiles(t *testing.T, out string) {
	t.Helper()
	backup, err := filepath.Abs(filepath.Join(out, "typed.backup"))
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "data")
	runWithReleasedLibrary(t, "typed", "write", dir, backup)
	pack(t, dir, filepath.Join(out, "typed.tar.gz"))
}

// The members of a cluster with a token and backups are upgraded one at a time, and then all go back.
// Throughout, the token and the client certificates of both releases work at every member. A client with a certificate
// of the last release keeps writing, and loses no write. The backups continue, and both releases restore them.
func TestRollingUpgradeWithToken(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.LastRelease.Muster(t)
	t.Parallel()
	ms, dir, target := founders(t, 3), newTokenDirectory(t, released), t.TempDir()
	for _, m := range ms {
		m.Program, m.Flags = released, append(m.Flags, "--token-file", filepath.Join(dir, "token"))
		m.start()
	}
	tokenCommand(ms[0], released, dir, "backup", "set", "--to", target, "--max-loss", "500ms")
	tokenCommand(ms[0], released, dir, "backup", "now")
	certDirs := []string{t.TempDir()}
	tokenCommand(ms[0], released, dir, "cert", "client", "alice", "--dir", certDirs[0])
	load := dialAsAlice(t, ms[0], certDirs[0])
	load.SetEndpoints("https://"+ms[0].Client, "https://"+ms[1].Client, "https://"+ms[2].Client)
	w := startWriter(t, load)

	var last string
	for round, binary := range []string{today, released} {
		other := []string{released, today}[round]
		for _, m := range ms {
			if code := m.term(); code != 0 {
				t.Fatalf("%s: exit %d", m.Name, code)
			}
			w.awaitWrites(t)
			m.Program = binary
			m.start()
			last = fmt.Sprint("round ", round, " at ", m.Name)
			tokenCommand(m, other, dir, "put", "key", last)
			if round == 0 && m == ms[0] { // while the releases are mixed
				certDirs = append(certDirs, t.TempDir())
				tokenCommand(m, today, dir, "cert", "client", "alice", "--dir", certDirs[1])
			}
			for _, reader := range ms {
				for _, certDir := range certDirs {
					if got := get(t, dialAsAlice(t, reader, certDir), "key"); got != last {
						t.Fatalf("%s has %q, want %q", reader.Name, got, last)
					}
				}
			}
		}
		written := int(w.acked.Load())
		awaitShipped(t, func() string { return tokenCommand(ms[0], binary, dir, "backup", "status", "--output=json") })
		restored := newMember(t, "restored")
		restored.Program = other
		outputOf(t, other, "restore", "--from", target, "--name", restored.Name, "--data-dir", restored.Dir)
		restored.start()
		if got := get(t, dial(t, restored), "key"); got != last {
			t.Errorf("the backups have %q, want %q", got, last)
		}
		full(t, dial(t, restored), "w", written)
		restored.Kill()
	}
	w.end()
	for _, m := range ms {
		full(t, dialAsAlice(t, m, certDirs[0]), "w", int(w.acked.Load()))
	}
}
