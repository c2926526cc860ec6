package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// tokenNode is a running node with a token.
type tokenNode struct {
	t                testing.TB
	addr, peer, file string
	token            []string // the flags for using the token
}

func startWithToken(t testing.TB, args ...string) tokenNode {
	t.Helper()
	_, token, _ := runMuster(nil, "token", "new")
	n := tokenNode{t: t, addr: nobody(t), peer: nobody(t), file: fileWith(t, token)}
	n.token = []string{"--token-file", n.file}
	base := []string{"--name=n1", "--data-dir", t.TempDir(), "--peer-listen", n.peer, "--heartbeat-interval=10ms"}
	startServe(t, n.addr, slices.Concat(base, n.token, args)...)
	if slices.Contains(args, "--single") {
		awaitOutput(t, "signs", "cert", "status", "--endpoint", n.addr, "--token-file", n.file)
	}
	return n
}

// ok runs a command that must succeed and print want, and returns its output.
func (n tokenNode) ok(want string, credentials []string, args ...string) string {
	n.t.Helper()
	code, out, stderr := runCommand(n.t, nil, slices.Concat(args, credentials, []string{"--endpoint", n.addr, "--timeout=30s"})...)
	if code != cmdline.ExitOK || !strings.Contains(out+stderr, want) {
		n.t.Fatalf("muster %v: exit %d, %s%s; want %q", args, code, out, stderr, want)
	}
	return out
}

// fails runs a command that must exit with the code and print want.
func (n tokenNode) fails(code cmdline.ExitCode, want string, credentials []string, args ...string) {
	n.t.Helper()
	got, out, stderr := runCommand(n.t, nil, slices.Concat(args, credentials, []string{"--endpoint", n.addr, "--timeout=30s"})...)
	if got != code || !strings.Contains(stderr, want) {
		n.t.Errorf("muster %v: exit %d, %s%s; want exit %d and %q", args, got, out, stderr, code, want)
	}
}

// refused checks that a command over HTTP and one over gRPC both fail with the message want.
func (n tokenNode) refused(want string, credentials ...string) {
	n.t.Helper()
	for _, args := range [][]string{{"status"}, {"put", "a", "b"}} {
		code, _, stderr := runCommand(n.t, nil, slices.Concat(args, credentials, []string{"--endpoint", n.addr, "--timeout=30s"})...)
		if code == cmdline.ExitOK || code == cmdline.ExitUnknown || !strings.Contains(stderr, want) {
			n.t.Errorf("muster %v %v: exit %d, %s; want %q", args, credentials, code, stderr, want)
		}
	}
}

// issue runs `muster cert client`, and returns the flags for using its files.
func (n tokenNode) issue(dir string, args ...string) []string {
	n.t.Helper()
	var f clustercmd.ClientFiles
	out := n.ok("", n.token, append([]string{"cert", "client", "--dir", dir, "-o", "json"}, args...)...)
	if err := json.Unmarshal([]byte(out), &f); err != nil {
		n.t.Fatal(err)
	}
	if info, err := os.Stat(f.Key); err != nil || info.Mode().Perm() != 0o600 || filepath.Dir(f.Key) != dir {
		n.t.Errorf("the key %s: %v, %v", f.Key, info, err)
	}
	return []string{"--cacert", f.CA, "--cert", f.Cert, "--key", f.Key}
}

func TestCertificatesThroughARotation(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single")
		old := n.issue(t.TempDir(), "../alice")
		n.ok("written", old, "put", "a", "b")
		n.ok("needs a client certificate\npeers    mutual TLS with the cluster's certificates", old, "status")
		n.refused("--token-file")
		n.refused("muster cert ca", "--cert", old[3], "--key", old[5])
		n.refused("muster cert client", "--cacert", fileWith(t, n.ok("BEGIN CERTIFICATE", n.token, "cert", "ca")))

		n.ok("nothing was changed", n.token, "cert", "retire")
		n.ok("a new authority signs", n.token, "cert", "rotate")
		n.fails(cmdline.ExitFailed, "earlier rotation is unfinished", n.token, "cert", "rotate")
		n.ok("being replaced", old, "cert", "status")
		renewed := n.issue(t.TempDir(), "alice")
		n.fails(cmdline.ExitFailed, `"../alice"`, n.token, "cert", "retire")
		n.ok("stay valid (1 listed)", n.token, "cert", "retire", "--force")
		n.ok("b", renewed, "get", "a")
		n.refused("muster cert retire --force", old...)
		n.refused("muster cert client", append(renewed[:2:2], old[2:]...)...)
	})
}

func TestCertificateRenewsItselfWithoutRoot(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n, dir := startWithToken(t, "--single", "--bcrypt-cost=4"), t.TempDir()
		n.ok("", n.token, "user", "add", "root:secret")
		n.ok("", n.token, "user", "add", "ann:secret")
		n.ok("", n.token, "auth", "enable")
		ann := n.issue(dir, "ann")
		read := func(path string) string {
			text, _ := os.ReadFile(path)
			return string(text)
		}
		// The authority's file is a link to a bundle, which has other authorities too. One is that of another cluster.
		second := startWithToken(t, "--single")
		other := read(testcert.New(t, "other").File) + second.ok("", second.token, "cert", "ca")
		bundle := fileWith(t, read(ann[1])+other)
		if err := errors.Join(os.Remove(ann[1]), os.Symlink(bundle, ann[1]), os.Chmod(ann[3], 0o640)); err != nil {
			t.Fatal(err)
		}
		n.ok("", n.token, "cert", "rotate")
		n.ok("renewed", nil, "cert", "renew", "ann", "--dir", dir)
		n.ok("", n.token, "cert", "retire")
		n.ok("renewed", ann, "cert", "renew")
		if text := read(bundle); text != n.ok("", ann, "cert", "ca")+other {
			t.Errorf("the bundle: %s", text)
		}
		if info, err := os.Stat(ann[3]); err != nil || info.Mode().Perm() != 0o640 {
			t.Errorf("the certificate's file: %v, %v", info, err)
		}
		both := fileWith(t, read(ann[5])+read(ann[3]))
		for range 2 {
			n.ok("renewed", []string{"--cacert", ann[1], "--cert", both, "--key", both}, "cert", "renew")
		}
		if list := n.ok(" ann ", n.token, "cert", "list"); strings.Count(list, "\n") != 2 {
			t.Errorf("the renewals have their own lines:\n%s", list)
		}

		n.fails(cmdline.ExitFailed, "", ann, "cert", "list")
		n.fails(cmdline.ExitFailed, "", ann, "cert", "revoke", ann[3])
		n.fails(cmdline.ExitUsage, "cert client", n.token, "cert", "renew")
		n.fails(cmdline.ExitUsage, "give NAME", nil, "cert", "renew")
		n.ok("", n.token, "user", "delete", "ann")
		before := read(ann[3])
		n.fails(cmdline.ExitFailed, "does not exist", ann, "cert", "renew")
		n.fails(cmdline.ExitFailed, "", append(ann, "--user=root:secret"), "cert", "renew")
		if read(ann[3]) != before {
			t.Error("the certificate of a deleted user was renewed")
		}
	})
}

func TestCertRevokeSaysOnlyWhatItHasDone(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single")
		stolen, other := n.issue(t.TempDir(), "root"), n.issue(t.TempDir(), "root")
		n.ok("", stolen, "cert", "client", "spare", "--dir", t.TempDir())
		n.fails(cmdline.ExitFailed, "--unlisted", n.token, "cert", "revoke", strings.Repeat("5A", 20))
		n.fails(cmdline.ExitFailed, "not a client certificate", n.token, "cert", "revoke", stolen[1])
		n.fails(cmdline.ExitUsage, "no certificate", n.token, "cert", "revoke", stolen[5])
		n.fails(cmdline.ExitUsage, "neither", n.token, "cert", "revoke", "ann")
		n.fails(cmdline.ExitUsage, "either", n.token, "cert", "revoke")
		n.ok("can't tell", n.token, "cert", "revoke", "--unlisted", "serial="+strings.Repeat("5a:", 19)+"5a")
		n.ok("were obtained with it, and were revoked too", stolen, "cert", "revoke", stolen[3])
		n.refused("was revoked", stolen...)
		n.fails(cmdline.ExitFailed, "was revoked", stolen, "cert", "renew")
		n.ok("was revoked earlier", other, "cert", "revoke", stolen[3])
		n.ok("all client certificates", other, "cert", "revoke", "--all")
		n.refused("was revoked", other...)
		n.ok("n1", n.issue(t.TempDir(), "ann"), "members")
	})
}

func TestCertClientReplacesOnlyItsOwnFiles(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n, dir := startWithToken(t, "--single"), t.TempDir()
		first, _ := os.ReadFile(n.issue(dir, "a_b")[3])
		renewed := n.issue(dir, "a_b")
		if second, _ := os.ReadFile(renewed[3]); string(first) == string(second) {
			t.Error("the certificate was not renewed")
		}
		n.ok("n1", renewed, "members")
		if err := os.WriteFile(filepath.Join(dir, "other.key"), nil, 0o644); err != nil {
			t.Fatal(err)
		}
		for _, user := range []string{"other", "a/b"} {
			code, _, stderr := runCommand(t, nil, "cert", "client", user, "--dir", dir, "--endpoint", n.addr, "--token-file", n.file)
			if code == cmdline.ExitOK || !strings.Contains(stderr, "--force") {
				t.Errorf("%s: exit %d, %s", user, code, stderr)
			}
		}
		n.issue(dir, "other", "--force")
	})
}

// Nobody has a certificate whose response was lost, so the outcome is never unknown.
func TestCertClientWithoutAResponseChangesNothing(t *testing.T) {
	t.Parallel()
	member := httptest.NewServer(http.HandlerFunc(breakOff))
	defer member.Close()
	connect, dir := []string{"--endpoint", member.URL, "--timeout=30s"}, t.TempDir()
	code, _, stderr := runMuster(nil, append([]string{"cert", "client", "alice", "--dir", dir}, connect...)...)
	if files, _ := os.ReadDir(dir); code != cmdline.ExitFailed || strings.Contains(stderr, "unknown") || len(files) > 0 {
		t.Errorf("cert client: exit %d, %d files, %s", code, len(files), stderr)
	}
	if code, _, stderr := runMuster(nil, append([]string{"cert", "rotate"}, connect...)...); code != cmdline.ExitUnknown {
		t.Errorf("cert rotate: exit %d, %s", code, stderr)
	}
}

func TestTokensAreCreatedAndRevoked(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single")
		short := n.issue(t.TempDir(), "alice", "--ttl=1s")
		shortToken := muster.NewToken(time.Second) // expires after the certificate
		created := n.ok("was added", n.token, "token", "create", "--ttl=1d")
		info, err := muster.ParseToken(created)
		if err != nil {
			t.Fatalf("the output is not only a token: %v", err)
		}
		second := []string{"--token-file", fileWith(t, created)}
		n.ok("written", second, "put", "a", "b")
		if code, out, stderr := runCommand(t, []string{"MUSTER_TOKEN=" + created}, "get", "a", "--endpoint", n.addr); code != cmdline.ExitOK {
			t.Errorf("with MUSTER_TOKEN: exit %d, %s%s", code, out, stderr)
		}
		n.ok(info.ID+" was revoked", second, "token", "revoke", created)
		n.ok(info.ID+"  revoked", n.token, "token", "list")
		n.refused("was revoked", second...)

		third := fileWith(t, muster.NewToken(0))
		n.refused("another cluster", "--token-file", third)
		n.ok("was added", n.token, "token", "add", third)
		n.ok("used by this command", []string{"--token-file", third}, "token", "list")

		info, _ = muster.ParseToken(shortToken)
		time.Sleep(time.Until(info.Expires) + time.Second)
		n.refused("expired", "--token-file", fileWith(t, shortToken))
		n.refused("expired", short...)
	})
}

func TestSecondWitnessTokenNamesTheTokenThatItRevokes(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n, addr := startWithToken(t, "--single"), nobody(t)
		want := "was added\n"
		for range 3 {
			info, err := muster.ParseToken(n.ok(want, n.token, "token", "witness", "w", addr))
			if err != nil {
				t.Fatalf("the output is not only a token: %v", err)
			}
			want = "was added; the earlier token " + info.ID + " is now revoked\n"
		}
		n.ok("was added\n", n.token, "token", "witness", "other", nobody(t))
		if list := n.ok("", n.token, "token", "list"); strings.Count(list, "revoked") != 2 {
			t.Errorf("want two revoked tokens:\n%s", list)
		}
	})
}

func TestTokenReachesANodeWithoutACluster(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--join-only", "--seeds", nobody(t))
		awaitOutput(t, "n1 at https://", "why", "--endpoint", n.addr, "--token-file", n.file)
		n.refused("--token-file", "--insecure-skip-tls-verify")
	})
}

func TestStatusShowsTheMemberThatIsLeastProtected(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n, plain := startWithToken(t, "--single"), nobody(t)
		startServe(t, "http://"+plain, "--name=n2", "--data-dir", t.TempDir(), "--peer-listen", nobody(t),
			"--join-only", "--seeds", n.peer, "--token-file", n.file, "--heartbeat-interval=10ms")
		awaitOutput(t, "certificate | n2: plain text, open to anyone\n", "status", "--endpoint", n.addr, "--token-file", n.file)
		awaitOutput(t, "n1: TLS", "status", "--endpoint", "http://"+plain, "--token-file", n.file)
		var st admin.ClusterStatus
		if err := json.Unmarshal([]byte(n.ok("", n.token, "status", "-o", "json")), &st); err != nil {
			t.Fatal(err)
		}
		if p := st.Protection; p.Clients.Mode != adminapi.ModeMixed || p.Peers.Mode == adminapi.ModePlain {
			t.Errorf("got %+v", p)
		}
		n.addr = plain
		n.refused("Write http://", n.token...)
	})
}

// A revocation can't be undone, and the token may be the administrator's only credential.
func TestLastTokenRevokesItselfOnlyWithForce(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single")
		root := n.issue(t.TempDir(), "root")
		first, _ := os.ReadFile(n.file)
		info, _ := muster.ParseToken(string(first))
		for _, id := range []string{info.ID, strings.ToUpper(info.ID), string(first)} {
			code, _, stderr := runCommand(t, nil, "token", "revoke", id, "--endpoint", n.addr, "--token-file", n.file, "--timeout=30s")
			if code != cmdline.ExitFailed || !strings.Contains(stderr, "muster token create") {
				t.Fatalf("exit %d, %s", code, stderr)
			}
		}
		second := n.ok("was added", n.token, "token", "create")
		n.ok("can't join again", n.token, "token", "revoke", info.ID)
		n.ok("No valid cluster token is left", []string{"--token-file", fileWith(t, second)}, "token", "revoke", second, "--force")
		n.ok("No valid cluster token is left", root, "token", "revoke", n.ok("was added", root, "token", "create"))
	})
}

// A user with a password needs the new authority before the old one is retired.
func TestEveryUserGetsTheNewAuthority(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single", "--bcrypt-cost=4")
		n.ok("", n.token, "user", "add", "root:secret")
		n.ok("", n.token, "user", "add", "ann:secret")
		n.ok("", n.token, "auth", "enable")
		ann := []string{"--user=ann:secret", "--cacert", fileWith(t, n.ok("", n.token, "cert", "ca"))}
		n.ok("", n.token, "cert", "rotate")
		ann[2] = fileWith(t, n.ok("BEGIN CERTIFICATE", ann, "cert", "ca"))
		n.ok("", n.token, "cert", "retire")
		n.ok("n1", ann, "members")
		for _, credentials := range [][]string{ann, ann[1:]} {
			if code, out, _ := runCommand(t, nil, slices.Concat([]string{"token", "list", "--endpoint", n.addr}, credentials)...); code == cmdline.ExitOK {
				t.Errorf("%v may list the tokens: %s", credentials, out)
			}
		}
	})
}

func TestMistakesWithAValidTokenAreNamed(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single")
		token, _ := os.ReadFile(n.file)
		for _, format := range []string{"MUSTER_TOKEN=%s", `"%s"`, "# production\n%s", "%s # production"} {
			n.refused("other text around the cluster token", "--token-file", fileWith(t, fmt.Sprintf(format, bytes.TrimSpace(token))))
		}
		alice := n.issue(t.TempDir(), "alice")
		n.addr = n.peer
		n.refused("is a member's peer address", n.token...)
		n.refused("is a member's peer address", alice...)
	})
}

func TestApplicationsCertificateOnlyRenewsItself(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		n := startWithToken(t, "--single", "--bcrypt-cost=4")
		n.ok("", n.token, "user", "add", "root:secret")
		app := n.issue(t.TempDir(), "app")
		for _, command := range []string{
			"token create", "token witness w 127.0.0.1:1", "cert client root --dir " + t.TempDir(), "cert client app --dir " + t.TempDir(),
			"cert rotate", "cert revoke --all", "user add thief:secret", "user grant-role app root", "auth enable", "approve 127.0.0.1:1",
		} {
			n.fails(cmdline.ExitFailed, "an application's certificate", app, strings.Fields(command)...)
		}
		n.ok("renewed", app, "cert", "renew")
		n.ok("written", app, "put", "a", "b")

		// The role root makes a user an administrator. Revoking that certificate ends what it has obtained.
		n.ok("", n.token, "user", "add", "ops:secret")
		n.ok("", n.token, "user", "grant-role", "ops", "root")
		ops := n.issue(t.TempDir(), "ops")
		obtained := []string{"--token-file", fileWith(t, n.ok("was added", ops, "token", "create"))}
		n.ok("written", obtained, "put", "a", "b")
		n.ok("were revoked too", n.token, "cert", "revoke", ops[3])
		n.refused("was revoked", obtained...)
		n.ok("written", app, "put", "a", "b")

		obtained = []string{"--token-file", fileWith(t, n.ok("was added", n.issue(t.TempDir(), "ops"), "token", "create"))}
		n.ok("These cluster tokens were obtained with a revoked certificate", n.token, "cert", "revoke", "--all")
		n.refused("was revoked", obtained...)
	})
}

// A list of revoked certificates can't end a cluster token, so an application must not obtain one.
func TestOwnAuthorityGivesApplicationsNoToken(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		as := func(user string) []string {
			c := ca.Issue(user, -time.Hour, time.Hour)
			return []string{"--cacert", ca.File, "--cert", c.Cert, "--key", c.Key}
		}
		own, n := ca.Issue("server", -time.Hour, time.Hour), tokenNode{t: t, addr: nobody(t)}
		startServe(t, n.addr, "--single", "--name=n1", "--data-dir", t.TempDir(), "--peer-listen", nobody(t), "--bcrypt-cost=4",
			"--token-file", fileWith(t, muster.NewToken(0)), "--tls-cert", own.Cert, "--tls-key", own.Key, "--tls-ca", ca.File)
		root, ann := as("root"), as("ann")
		awaitOutput(t, "signs", append([]string{"cert", "status", "--endpoint", n.addr}, root...)...)

		n.ok("written", ann, "put", "a", "b")
		n.fails(cmdline.ExitFailed, "is an application's", ann, "token", "create")
		n.fails(cmdline.ExitFailed, "is an application's", ann, "token", "witness", "w", "127.0.0.1:1")
		n.ok("was added", root, "token", "create")
		n.ok("", root, "user", "add", "ann:secret")
		n.ok("", root, "user", "grant-role", "ann", "root")
		n.ok("was added", ann, "token", "create")
	})
}
