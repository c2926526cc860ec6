package migration

import (
	"context"
	"crypto/tls"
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

	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// The operator begins with a cluster that has only a cluster token, and then does what the refusal says.
func TestClientsKeepTheirCertificates(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "etcd")
	server, root := ca.Issue("server", -time.Hour, time.Hour), ca.Issue("root", -time.Hour, time.Hour)
	files := testproc.TLSFiles{CA: ca.File, Cert: server.Cert, Key: server.Key}
	etcd := start(t, etcdKind().TLS(files).With("--client-cert-auth"), 1)
	dial := func(endpoints ...string) *clientv3.Client {
		own := ca.Credentials(root)
		config := &tls.Config{Certificates: []tls.Certificate{own.Certificate}, RootCAs: own.Roots}
		client := get(clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: config, Logger: zap.NewNop()}))(t)
		t.Cleanup(func() { client.Close() })
		return client
	}
	put := func(client *clientv3.Client) {
		t.Helper()
		await(t, func(ctx context.Context) error {
			_, err := client.Put(ctx, "k", "v")
			return err
		})
	}
	old := dial(etcd.Endpoints()...)
	get(old.UserAddWithOptions(t.Context(), "root", "", &clientv3.UserAddOptions{NoPassword: true}))(t)
	get(old.UserGrantRole(t.Context(), "root", "root"))(t)
	get(old.AuthEnable(t.Context()))(t)

	program, token := get(system.Muster.Program(*musterProgram).Build())(t), filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(token, get(exec.Command(program, "token", "new").Output())(t), 0o600))
	target := testproc.Founders(t, 3, testproc.Config{Program: program, Flags: []string{"--token-file", token}})
	must(t, target.Start())
	withToken := []string{"--token-file", token}
	withFiles := []string{"--cacert", ca.File, "--cert", root.Cert, "--key", root.Key}
	// expect repeats a command at a member until it has the exit code and prints all the texts.
	expect := func(member int, credentials []string, line string, code int, texts ...string) {
		t.Helper()
		await(t, func(context.Context) error {
			endpoint := "--endpoint=https://" + target.Members[member].Client
			cmd := exec.CommandContext(t.Context(), program, slices.Concat(strings.Fields(line), credentials, []string{endpoint})...)
			cmd.Dir = filepath.Dir(token)
			out, _ := cmd.CombinedOutput()
			lacks := func(text string) bool { return !strings.Contains(string(out), text) }
			if got := cmd.ProcessState.ExitCode(); got != code || slices.ContainsFunc(texts, lacks) {
				return fmt.Errorf("muster %s: exit code %d, want %d and %q:\n%s", line, got, code, texts, out)
			}
			return nil
		})
	}
	restart := func(m *testproc.Member) {
		m.Kill()
		must(t, m.Start("--tls-cert", server.Cert, "--tls-key", server.Key, "--tls-ca", ca.File, "--tls-client-auth"))
	}

	const finish = "migrate finish --stop-writes"
	expect(0, slices.Concat(withToken, []string{"--etcd-cacert", ca.File, "--etcd-cert", root.Cert, "--etcd-key", root.Key}),
		"migrate --from "+etcd.list(), 0, "following")
	expect(0, withToken, finish, 1, "n1: its client port uses the cluster's own authority", "--trusted-ca-file as --tls-ca")
	restart(target.Members[0])
	restart(target.Members[1])
	expect(0, withFiles, finish, 1, "n3: its client port")
	target.Members[2].Kill()
	expect(0, withFiles, finish, 1, "can't tell whether etcd's clients could connect to n3")
	put(old) // no refusal has stopped etcd's writes

	restart(target.Members[2])
	expect(0, withFiles, finish, 0, "yes, compared")
	for _, m := range target.Members {
		put(dial(m.Client))
	}
	expect(1, withFiles, "cert client app", 1, "would reject a certificate of the cluster")
	expect(1, withToken, "cert client app", 1, "doesn't accept the cluster token")
}
