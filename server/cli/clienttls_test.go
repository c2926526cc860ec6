package cli

import (
	"crypto/tls"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestCommandsOverTLS(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		own, app := ca.Issue("n1", -time.Hour, time.Hour), ca.Issue("app", -time.Hour, time.Hour)
		client := nobody(t)
		startServe(t, client, "--name", "n1", "--single", "--data-dir", filepath.Join(t.TempDir(), "d"), "--peer-listen", nobody(t),
			"--tls-cert", own.Cert, "--tls-key", own.Key, "--tls-ca", ca.File, "--tls-client-auth")
		with := []string{"--endpoint", client, "--cacert", ca.File, "--cert", app.Cert, "--key", app.Key}
		awaitOutput(t, "written", append([]string{"put", "a", "b"}, with...)...)
		awaitOutput(t, "https://"+client, append([]string{"status"}, with...)...)
		awaitOutput(t, "n1 at https://"+client, append([]string{"why"}, with...)...)
		env := []string{"MUSTER_ENDPOINT=https://" + client, "MUSTER_CACERT=" + ca.File, "MUSTER_CERT=" + app.Cert, "MUSTER_KEY=" + app.Key}
		if code, out, stderr := runCommand(t, env, "get", "a"); code != cmdline.ExitOK || !strings.Contains(out, "b") {
			t.Errorf("by the environment: exit %d, %s%s", code, out, stderr)
		}

		for _, tt := range []struct {
			want string
			args []string
		}{
			{"can't connect to a member", []string{"--endpoint", "https://" + nobody(t), "--cacert", ca.File}},
			{"can't be verified", []string{"--endpoint", "https://" + client, "--cert", app.Cert, "--key", app.Key}},
			{"use --cert FILE", []string{"--endpoint", client, "--cacert", ca.File}},
			{"must be given together", []string{"--endpoint", client, "--cert", app.Cert}},
			{"holds no certificate", []string{"--endpoint", client, "--cacert", app.Key}},
		} {
			for _, what := range [][]string{{"get", "a"}, {"status"}} {
				if code, _, stderr := runCommand(t, nil, append(what, tt.args...)...); code == cmdline.ExitOK || !strings.Contains(stderr, tt.want) {
					t.Errorf("%s %s: exit %d, %s; want something with %q", what, tt.args, code, stderr, tt.want)
				}
			}
		}
		if code, _, stderr := runCommand(t, nil, "get", "a", "--endpoint", "https://"+client, "--insecure-skip-tls-verify", "--cert", app.Cert, "--key", app.Key); code != cmdline.ExitOK {
			t.Errorf("without a look at the certificate: exit %d, %s", code, stderr)
		}
	})
}

// In TLS 1.3 the client's handshake ends before the server checks the certificate. A client whose write fails doesn't
// read the alert.
func TestRefusedClientCanWriteAndThenReadTheAlert(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		own, client := ca.Issue("n1", -time.Hour, time.Hour), nobody(t)
		startServe(t, client, "--name", "n1", "--single", "--data-dir", filepath.Join(t.TempDir(), "d"), "--peer-listen", nobody(t),
			"--tls-cert", own.Cert, "--tls-key", own.Key, "--tls-ca", ca.File, "--tls-client-auth")
		awaitOutput(t, "written", "put", "a", "b", "--endpoint", client, "--cacert", ca.File, "--cert", own.Cert, "--key", own.Key)
		plain, err := bubble.Dial(t, client)
		if err != nil {
			t.Fatal(err)
		}
		defer plain.Close()
		conn := tls.Client(plain, &tls.Config{InsecureSkipVerify: true})
		if err := conn.HandshakeContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		if _, err := io.WriteString(conn, "GET /health HTTP/1.0\r\n\r\n"); err != nil {
			t.Errorf("write: %v", err)
		}
		if _, err := io.ReadAll(conn); err == nil || !strings.Contains(err.Error(), "certificate required") {
			t.Errorf("read: %v", err)
		}
		plain.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := io.ReadAll(plain); err != nil {
			t.Errorf("the server has not closed the connection: %v", err)
		}
	})
}

func TestTLSToAPlainPort(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		client := nobody(t)
		startServe(t, client, "--name", "n1", "--single", "--data-dir", filepath.Join(t.TempDir(), "d"), "--peer-listen", nobody(t))
		awaitOutput(t, "written", "put", "a", "b", "--endpoint", client)
		for _, what := range [][]string{{"get", "a"}, {"status"}} {
			if code, _, stderr := runCommand(t, nil, append(what, "--endpoint", "https://"+client)...); code == cmdline.ExitOK || !strings.Contains(stderr, "does not use TLS") {
				t.Errorf("%s: exit %d, %s", what, code, stderr)
			}
		}
	})
}

func TestMigrateUsesTLSWithoutAScheme(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		ca, secure, plain := testcert.New(t, "ca"), nobody(t), nobody(t)
		own := ca.Issue("n1", -time.Hour, time.Hour)
		startServe(t, secure, "--name", "n1", "--single", "--data-dir", t.TempDir(), "--peer-listen", nobody(t), "--tls-cert", own.Cert, "--tls-key", own.Key)
		startServe(t, plain, "--name", "n2", "--single", "--data-dir", t.TempDir(), "--peer-listen", nobody(t))
		withToken := startWithToken(t, "--single")
		awaitOutput(t, "written", "put", "a", "b", "--endpoint", secure, "--cacert", ca.File)
		awaitOutput(t, "written", "put", "a", "b", "--endpoint", plain)
		token := []string{"MUSTER_TOKEN_FILE=" + withToken.file}
		for _, tt := range []struct {
			env            []string
			flags, warning string
			code           cmdline.ExitCode
		}{
			{nil, secure + " --cacert " + ca.File, "", cmdline.ExitOK},
			{token, secure + " --cacert " + ca.File, "", cmdline.ExitOK},
			{nil, secure + " --insecure-skip-tls-verify", "", cmdline.ExitOK},
			{nil, secure + " --insecure-transport=false", "can't be verified", cmdline.ExitFailed},
			{token, withToken.addr + " --cacert " + ca.File, "", cmdline.ExitOK},
			{nil, plain + " --cacert " + ca.File, "apply only to etcd", cmdline.ExitOK},
			{nil, plain + ",remote.test:2379 --cacert " + ca.File, "muster: ", cmdline.ExitFailed}, // no plain text on the network
		} {
			code, _, stderr := runCommand(t, tt.env, strings.Fields("migrate status --endpoint "+tt.flags)...)
			if code != tt.code || !strings.Contains(stderr, tt.warning) {
				t.Errorf("%v %s: exit %d, %s", tt.env, tt.flags, code, stderr)
			}
		}
	})
}

func TestErrorNamesTheVariableThatSetsTLS(t *testing.T) {
	depth.NoRace(t)
	bubble.Loopback(t, func(t testing.TB) {
		ca, plain := testcert.New(t, "ca"), answering(t, nil)
		own := ca.Issue("app", -time.Hour, time.Hour)
		for _, env := range [][]string{
			{"ETCDCTL_CACERT=" + ca.File},
			{"ETCDCTL_CACERT=" + ca.File + ".missing"},
			{"MUSTER_CACERT=" + ca.File, "ETCDCTL_CACERT=" + ca.File},
			{"ETCDCTL_CERT=" + own.Cert, "ETCDCTL_KEY=" + own.Key},
			{"ETCDCTL_KEY=" + own.Key},
			{"ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true"},
			{"ETCDCTL_INSECURE_TRANSPORT=false"},
			{"MUSTER_TOKEN=" + muster.NewToken(0)},
		} {
			variable, _, _ := strings.Cut(env[0], "=")
			for _, endpoint := range []string{plain, nobody(t), nobody(t) + "," + plain} {
				for _, command := range []string{"get a", "put a b", "status"} {
					code, _, stderr := runCommand(t, env, strings.Fields(command+" --timeout 1s --endpoint "+endpoint)...)
					if code == cmdline.ExitOK || !strings.Contains(stderr, variable) {
						t.Errorf("%s muster %s at %s: exit %d, %s", variable, command, endpoint, code, stderr)
					}
				}
			}
		}
		for _, flags := range []string{"--endpoint http://" + nobody(t), "--endpoint " + plain + " --cacert " + ca.File} {
			_, _, stderr := runCommand(t, []string{"ETCDCTL_CACERT=" + ca.File}, strings.Fields("status "+flags)...)
			if strings.Contains(stderr, "ETCDCTL_CACERT") {
				t.Errorf("with %s, the variable has no effect: %s", flags, stderr)
			}
		}
	})
}
