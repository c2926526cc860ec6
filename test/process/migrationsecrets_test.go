package process

import (
	"context"
	"crypto/tls"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

const (
	sourcePassword    = "password-of-the-source"
	encryptionFeature = "migration-encrypted-credentials"
)

// protectedSource is a muster in the role of an etcd that requires a certificate and a password.
type protectedSource struct {
	*member
	flags   []string // for a client command
	secrets []string // the password, and the lines of the private key
}

func newProtectedSource(t *testing.T) *protectedSource {
	ca := testcert.New(t, "etcd")
	server, client := ca.Issue("source", -time.Hour, time.Hour), ca.Issue("client", -time.Hour, time.Hour)
	m := startSingle(t, "source", "--bcrypt-cost", "4",
		"--tls-cert", server.Cert, "--tls-key", server.Key, "--tls-ca", ca.File, "--tls-client-auth")
	own := ca.Credentials(client)
	c := dialTLS(t, &tls.Config{Certificates: []tls.Certificate{own.Certificate}, RootCAs: own.Roots}, m)
	ask(t, "add root", func(ctx context.Context) (any, error) { return c.UserAdd(ctx, "root", sourcePassword) })
	ask(t, "grant root", func(ctx context.Context) (any, error) { return c.UserGrantRole(ctx, "root", "root") })
	ask(t, "enable", func(ctx context.Context) (any, error) { return c.AuthEnable(ctx) })
	key, err := os.ReadFile(client.Key)
	if err != nil {
		t.Fatal(err)
	}
	s := &protectedSource{
		member:  m,
		flags:   []string{"--cacert", ca.File, "--cert", client.Cert, "--key", client.Key, "--user", "root:" + sourcePassword},
		secrets: []string{sourcePassword, "PRIVATE KEY", strings.Fields(string(key))[4]},
	}
	s.put("first")
	return s
}

func (s *protectedSource) put(key string) {
	s.t.Helper()
	eventually(s.t, "the source takes a write", func() bool {
		_, code := muster(s.t, append([]string{"put", key, "copied", "--endpoint", "https://" + s.Client}, s.flags...)...)
		return code == 0
	})
}

// from returns the arguments of `muster migrate` that start the migration.
func (s *protectedSource) from() []string {
	return append([]string{"--from", "https://" + s.Client}, s.flags...)
}

// expectCopied writes a key, and waits until m has it.
func (s *protectedSource) expectCopied(key string, m *member) {
	s.t.Helper()
	s.put(key)
	eventually(s.t, m.Name+" has "+key, func() bool {
		out, _ := muster(s.t, "get", key, "--endpoint", m.Client, "--user", "root:"+sourcePassword)
		return strings.Contains(out, "copied")
	})
}

func (m *member) keyFile() string { return filepath.Join(m.Dir, "migration-keys") }

// awaitKeyFiles waits until each member has a key file, or until none has.
func awaitKeyFiles(t *testing.T, want bool, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		eventually(t, "the key file of "+m.Name+" changes", func() bool {
			info, err := os.Stat(m.keyFile())
			if err == nil && info.Mode().Perm() != 0o600 {
				t.Fatalf("%s has the mode %v", m.keyFile(), info.Mode())
			}
			return (err == nil) == want
		})
	}
}

// restartWithoutKeys kills all members, and deletes the key files of some before it starts them.
func restartWithoutKeys(t *testing.T, all []*member, without ...*member) {
	t.Helper()
	awaitKeyFiles(t, true, all...)
	for _, m := range all {
		m.Kill()
	}
	for _, m := range all {
		if slices.Contains(without, m) {
			if err := os.Remove(m.keyFile()); err != nil {
				t.Fatal(err)
			}
		}
		m.start()
	}
}

func TestMigrationKeepsCredentialsSecret(t *testing.T) {
	t.Parallel()
	source, ms := newProtectedSource(t), founders(t, 3)
	for _, m := range ms {
		m.Flags = append(m.Flags, "--log-level", "debug", "--snapshot-log-bytes", "1024", "--election-timeout", "500ms")
		m.start()
	}
	ready(t, ms...)
	asRoot := func(args ...string) []string { return append(args, "--user", "root:"+sourcePassword) }
	ms[0].awaitMigrate(0, "following", source.from()...)

	restartWithoutKeys(t, ms, ms[1:]...)
	source.expectCopied("after-restart", ms[1])

	awaitKeyFiles(t, true, ms...) // or the wiped disk could have the only copy of the key
	wiped := follower(ms, leader(t, ms))
	wiped.discardData()
	wiped.start()
	ready(t, ms...)
	eventually(t, "the wiped member leads", func() bool {
		muster(t, asRoot("transfer", wiped.Name, "--endpoint", wiped.Client)...)
		return leader(t, ms) == wiped
	})
	source.expectCopied("after-wipe", wiped)

	restartWithoutKeys(t, ms, ms...)
	awaitAdvice(t, "repeat `muster migrate --from https://"+source.Client+"`", ms...)
	ms[0].awaitMigrate(1, "has the key", asRoot("finish")...)
	ms[0].awaitMigrate(0, "following", source.from()...)
	source.expectCopied("after-loss", ms[2])
	for _, m := range ms {
		eventually(t, m.Name+" misses no key", func() bool { return !strings.Contains(m.why(), "migration_key_missing") })
	}

	ms[0].awaitMigrate(0, "aborted", asRoot("abort")...)
	awaitKeyFiles(t, false, ms...)
	ms[0].awaitMigrate(0, "following", source.from()...)
	ms[0].awaitMigrate(0, "yes, compared", asRoot("finish", "--stop-writes", "--skip-client-check")...)

	expectNoSecretsIn(t, source.secrets, ms...)
	saved := filepath.Join(t.TempDir(), "saved.db")
	out, code := muster(t, asRoot("snapshot", "save", saved, "--endpoint", ms[0].Client)...)
	content, err := os.ReadFile(saved)
	if code != 0 || err != nil {
		t.Fatalf("snapshot save: %s, %v", out, err)
	}
	expectNoSecrets(t, source.secrets, saved, content)

	awaitKeyFiles(t, true, ms...)
	voters(t, ms[0], 3)
	eventually(t, ms[2].Name+" is removed", func() bool { // an election may interrupt the command
		out, code := muster(t, asRoot("remove", ms[2].Name, "--below-floor", "--endpoint", ms[0].Client)...)
		t.Log(out)
		return code == 0 || strings.Contains(out, "no member has the name")
	})
	awaitKeyFiles(t, false, ms[2])
}

// After the switch, the leader uses the credentials to look for late writes, and any member can
// decrypt them.
func TestCredentialsAfterTheSwitch(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "etcd")
	pair := ca.Issue("source", -time.Hour, time.Hour)
	source := startSingle(t, "source", "--tls-cert", pair.Cert, "--tls-key", pair.Key, "--tls-ca", ca.File, "--tls-client-auth")
	m := newMember(t, "n1", "--single")
	m.start()
	from := []string{"--from", "https://" + source.Client, "--cacert", ca.File, "--cert", pair.Cert, "--key", pair.Key}
	m.awaitMigrate(0, "following", from...)
	m.awaitMigrate(0, "yes, compared", "finish", "--stop-writes", "--skip-client-check")
	awaitAdvice(t, "not_approved", startJoining(t, "n2", m))

	restartWithoutKeys(t, []*member{m}, m)
	m.awaitMigrate(0, "has the key", "status")
	m.awaitMigrate(0, "finished", from...)
	m.awaitMigrate(0, "yes, compared", "status")
	put(t, dial(t, m), "k", "v")

	// `muster migrate back` ends with this request.
	resp, err := http.Post("http://"+m.Client+"/v1/migration/back", "application/json", strings.NewReader(`{"revision":2}`))
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatal(resp, err)
	}
	resp.Body.Close()
	awaitKeyFiles(t, false, m)
}

// A witness gets neither the copied keys nor the key for etcd's credentials, and the migration doesn't wait for it.
func TestMigrationWithAWitness(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	source, ms := newProtectedSource(t), founders(t, 3)
	data, witness := ms[:2], ms[2]
	witness.Flags = append(slices.Clip(witness.Flags), "--witness")
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	ms[0].awaitMigrate(0, "following", source.from()...)
	awaitKeyFiles(t, true, data...)

	lost := leader(t, data)
	survivor := follower(data, lost)
	lost.Kill()
	source.expectCopied("while-degraded", survivor)
	lost.start()
	ready(t, ms...)
	survivor.awaitMigrate(0, "yes, compared", "finish", "--stop-writes", "--skip-client-check", "--user", "root:"+sourcePassword)

	awaitKeyFiles(t, false, witness)
	expectNoSecretsIn(t, append(source.secrets, "while-degraded"), witness)
}
