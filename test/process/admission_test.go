package process

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// staysOut waits until m gives the reason, and checks that m is in no cluster.
func staysOut(t *testing.T, m *member, code string) {
	t.Helper()
	awaitAdvice(t, code, m)
	if s, err := m.status(); err != nil || s.Stage == "member" {
		t.Fatalf("%s reports %s, and its status is %+v, %v", m.Name, code, s, err)
	}
}

// succeeds repeats a command on m until it succeeds.
func succeeds(t *testing.T, m *member, args ...string) {
	t.Helper()
	eventually(t, strings.Join(args, " "), func() bool {
		out, code := muster(t, append(args, "--endpoint", m.Client)...)
		t.Log(out)
		return code == 0
	})
}

// kubeadm reset may empty the directory of a removed member before its supervisor has stopped starting it.
func TestRemovedMemberStaysOutWithEtcdsFlags(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := named(t, 3)
	for _, m := range ms {
		m.asEtcd("new", ms...)
	}
	ready(t, ms...)
	succeeds(t, ms[0], "remove", "n3", "--below-floor")
	for _, state := range []string{"new", "existing"} {
		ms[2].discardData()
		ms[2].asEtcd(state, ms...)
		staysOut(t, ms[2], "not_approved")
		for _, m := range ms[:2] {
			m.Kill()
			m.asEtcd(state, ms...)
		}
	}
	succeeds(t, ms[0], "approve", ms[2].Peer)
	voters(t, ms[2], 3)
}

// kubeadm reset empties the directory as soon as the member is removed, and once more if files are left. The member
// is still stopping then. If it left a file, kubeadm would refuse to join that machine again.
func TestRemovedMemberLeavesAnEmptiedDirectoryEmpty(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := named(t, 3)
	for _, m := range ms {
		m.asEtcd("new", ms...)
	}
	ready(t, ms...)
	for range 2 {
		gone := leader(t, ms)
		ms = slices.DeleteFunc(ms, func(m *member) bool { return m == gone })
		c := dial(t, ms...)
		id := listed(t, c, gone).ID
		began := time.Now()
		eventually(t, gone.Name+" is removed", func() bool {
			_, err := c.MemberRemove(t.Context(), id)
			return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
		})
		for range 2 {
			entries, _ := os.ReadDir(gone.Dir)
			for _, e := range entries {
				_ = os.RemoveAll(filepath.Join(gone.Dir, e.Name())) // the check below finds what remains
			}
		}
		if gone.exit(); time.Since(began) < time.Second {
			t.Errorf("%s has ended at once, so the kubelet may start it again before kubeadm stops the kubelet", gone.Name)
		}
		if left, err := os.ReadDir(gone.Dir); err != nil || len(left) > 0 {
			t.Errorf("%s has left %v, %v", gone.Name, left, err)
		}
	}
}

// The volumes of all members are not mounted. The value comes from a flag, a variable and a file.
func TestExistingNeverFounds(t *testing.T) {
	t.Parallel()
	ms := named(t, 3)
	settings := func(m *member, prefix, separator string) []string {
		return []string{
			prefix + "name" + separator + m.Name,
			prefix + "data-dir" + separator + m.Dir,
			prefix + "listen-client-urls" + separator + "http://" + m.Client,
			prefix + "listen-peer-urls" + separator + "http://" + m.Peer,
			prefix + "initial-cluster" + separator + initialCluster(ms...),
		}
	}
	file := filepath.Join(t.TempDir(), "etcd.yaml")
	text := strings.Join(append(settings(ms[2], "", ": "), "initial-cluster-state: existing"), "\n")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	ms[0].asEtcd("existing", ms...)
	ms[1].asProgram([]string{"ETCD_INITIAL_CLUSTER_STATE=existing"}, settings(ms[1], "--", "=")...)
	ms[2].asProgram(nil, "--config-file="+file)
	for _, m := range ms {
		staysOut(t, m, "no_cluster_found")
	}
	ms[0].Kill() // a second start finds the files of the first
	ms[0].asEtcd("existing", ms...)
	staysOut(t, ms[0], "no_cluster_found")
}

// A restored directory is not empty, so it founds its cluster with "existing" too. The other nodes of its
// list join without `member add`, but not a node that the list has gained since.
func TestRestoreWithExisting(t *testing.T) {
	t.Parallel()
	ms := named(t, 4)
	three := ms[:3]
	ms[0].restore(snapshotsOf(t, "monday")[0])
	for _, m := range three {
		m.asEtcd("existing", three...)
	}
	serveOneHistory(t, "monday", three...)
	for _, m := range ms {
		if m != ms[3] {
			m.Kill()
		}
		m.asEtcd("existing", ms...)
	}
	staysOut(t, ms[3], "not_approved")
}

// Kamaji signs the certificates of members and of tenants with one authority. Each tenant is a user.
func TestTenantDoesNotJoin(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "ca")
	start := func(m *member, certName string) {
		p := ca.Issue(certName, -time.Hour, time.Hour)
		m.start("--peer-tls-cert", p.Cert, "--peer-tls-key", p.Key, "--peer-tls-ca", ca.File, "--bcrypt-cost", "4",
			"--tls-cert", p.Cert, "--tls-key", p.Key, "--tls-ca", ca.File, "--tls-client-auth",
			"--listen", "http://"+m.Client+",https://127.0.0.1:0")
	}
	n1 := newMember(t, "n1", "--single")
	n2 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer)
	start(n1, "n1")
	ready(t, n1)
	c := dial(t, n1)
	ask(t, "add tenant", func(ctx context.Context) (any, error) { return c.UserAdd(ctx, "tenant", "tenant") })
	enableRoot(t, n1)

	start(n2, "n2")
	staysOut(t, n2, "not_approved")
	commandAsRoot(t, n1, "approve "+n2.Peer)
	ready(t, n1, n2)

	// The name and the address of a member are not enough for a tenant.
	n2.discardData()
	start(n2, "tenant")
	awaitAdvice(t, "it belongs to a user", n1)
	staysOut(t, n2, "tls_certificate_refused")
	n2.Kill()
	start(n2, "n2")
	ready(t, n1, n2)
}

func TestApprovedHoldsWithAnAuthority(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "ca")
	n1 := newMember(t, "n1", "--single", "--bcrypt-cost", "4")
	n2 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer)
	n3 := newMember(t, "n3", n2.Flags...)
	for _, m := range []*member{n1, n2, n3} {
		m.certify(ca)
	}
	n1.start()
	ready(t, n1)
	enableRoot(t, n1)
	n2.start() // by default, the certificate is enough
	ready(t, n1, n2)
	commandAsRoot(t, n1, "policy set join=approved")
	n3.start()
	staysOut(t, n3, "not_approved")
}
