package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Three members with etcd's flags, as in a manifest with TLS, form a cluster. One can
// restart with the same flags, and a fourth one can join.
func TestClusterByEtcdsFlags(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		dir, ca, peers := t.TempDir(), testcert.New(t, "ca"), testcert.New(t, "peers")
		const members = 4
		var client, peer [members]string
		var list []string
		for i := range members {
			client[i], peer[i] = nobody(t), nobody(t)
			list = append(list, fmt.Sprintf("m%d=https://%s", i, peer[i]))
		}
		member := func(i int, more ...string) *serving {
			own, pair := ca.Issue("own", -time.Hour, time.Hour), peers.Issue("peer", -time.Hour, time.Hour)
			return start(t, append([]string{
				"serve", "--etcd-flags",
				"--name", fmt.Sprint("m", i), "--data-dir", filepath.Join(dir, fmt.Sprint(i)),
				"--listen-client-urls", "https://" + client[i], "--advertise-client-urls=https://" + client[i],
				"--listen-peer-urls=https://" + peer[i], "--initial-advertise-peer-urls=https://" + peer[i],
				"--cert-file", own.Cert, "--key-file", own.Key, "--trusted-ca-file", ca.File, "--client-cert-auth=true",
				"--peer-cert-file", pair.Cert, "--peer-key-file", pair.Key, "--peer-trusted-ca-file", peers.File, "--peer-client-cert-auth",
				"--snapshot-count=10000", "--initial-cluster-token=t",
			}, more...)...)
		}
		founders := "--initial-cluster=" + strings.Join(list[:3], ",")
		first := member(0, founders)
		member(1, founders)
		third := member(2, founders)
		app := ca.Issue("app", -time.Hour, time.Hour)
		ask := func(i int, args ...string) []string {
			return append(args, "--endpoint", client[i], "--cacert", ca.File, "--cert", app.Cert, "--key", app.Key)
		}
		awaitOutput(t, "written", ask(0, "put", "a", "b")...)
		first.signals <- os.Interrupt
		if code := first.wait(); code != cmdline.ExitOK || !strings.Contains(first.stderr.String(), "no effect: --snapshot-count") {
			t.Fatalf("exit %d, %s", code, first.stderr.String())
		}
		member(0, founders)
		awaitOutput(t, "b", ask(0, "get", "a")...)
		awaitOutput(t, peer[3], ask(0, "approve", peer[3])...)
		fourth := member(3, "--initial-cluster="+strings.Join(list, ","), "--initial-cluster-state=existing")
		awaitOutput(t, "b", ask(3, "get", "a")...)
		awaitOutput(t, "has left the cluster", ask(2, "leave")...)
		if code := third.wait(); code != cmdline.ExitOK { // as etcd, so that Restart=on-failure doesn't start it again
			t.Errorf("a removed member: exit %d, %s", code, third.stderr.String())
		}
		if third = member(2, founders); third.wait() != cmdline.ExitOK || !strings.Contains(third.stderr.String(), "was removed") {
			t.Errorf("a removed member that is started again: %s", third.stderr.String())
		}
		fourth.signals <- os.Interrupt
		if code := fourth.wait(); code != cmdline.ExitOK || !strings.Contains(fourth.stderr.String(), "waits for a cluster") {
			t.Fatalf("exit %d, %s", code, fourth.stderr.String())
		}
	})
}

func TestEtcdHelpAndVersion(t *testing.T) {
	if code, out, _ := runMuster(nil, "serve", "--etcd-flags", "-h"); code != cmdline.ExitOK || !strings.Contains(out, "--initial-cluster-state") {
		t.Errorf("help: exit %d, %s", code, out)
	}
	if code, out, _ := runMuster(nil, "serve", "--etcd-flags", "--version"); code != cmdline.ExitOK || out != "etcd Version: 3.7.5\nmuster Version: "+muster.Version+"\n" {
		t.Errorf("version: exit %d, %s", code, out)
	}
	if code, _, stderr := runMuster([]string{"MUSTER_ETCD_FLAGS=true"}, "serve", "--single"); code != cmdline.ExitUsage || !strings.Contains(stderr, "command line") {
		t.Errorf("by the environment: exit %d, %s", code, stderr)
	}
}

func TestProgramNamedEtcd(t *testing.T) {
	cmd := exec.Command("sh", "../../contrib/etcd/etcd", "--name", "a b")
	cmd.Env = append(os.Environ(), "MUSTER=echo")
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "serve --etcd-flags --name a b\n" {
		t.Errorf("%s, %v", out, err)
	}
}

// A new member that has only envtest's flags doesn't wait for other members. With any sign of a cluster, it does.
func TestOnlyASolitaryEtcdFoundsAtOnce(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	for _, c := range []struct {
		flags string
		waits bool
	}{
		{"--listen-peer-urls=http://127.0.0.1:7380 --unsafe-no-fsync=true", false},
		{"--listen-peer-urls=http://127.0.0.1:7380", false},
		{"--listen-peer-urls=http://127.0.0.1:0", false},
		{"--listen-peer-urls=http://127.0.0.1:2380", true},
		{"--listen-peer-urls=http://:7380", true},
		{"--listen-peer-urls=http://127.0.0.1:7380 --name=a", true},
		{"--listen-peer-urls=http://127.0.0.1:7380 --initial-advertise-peer-urls=http://127.0.0.1:7380", true},
		{"--listen-peer-urls=http://127.0.0.1:7380 --initial-cluster=default=http://127.0.0.1:7380", true},
	} {
		bubble.Loopback(t, func(t testing.TB) {
			began, client := time.Now(), nobody(t)
			startEtcd(t, t.TempDir(), client, strings.Fields(c.flags)...)
			awaitOutput(t, "written", "put", "a", "b", "--endpoint", client)
			if took := time.Since(began); (took >= 900*time.Millisecond) != c.waits {
				t.Errorf("%s: the first put took %v", c.flags, took)
			}
		})
	}
}

func startEtcd(t testing.TB, dir, client string, flags ...string) *serving {
	return start(t, append([]string{
		"serve", "--etcd-flags", "--data-dir=" + dir, "--listen-client-urls=http://" + client, "--advertise-client-urls=http://" + client,
	}, flags...)...)
}

// Members can be added to a solitary etcd. After a wipe, it must then rejoin them and not found a second cluster.
func TestWipedSolitaryEtcdRejoins(t *testing.T) {
	temp := t.TempDir()
	for _, reboot := range []bool{false, true} {
		t.Setenv("TMPDIR", t.TempDir())
		bubble.Loopback(t, func(t testing.TB) {
			dir, client, peer := t.TempDir(), nobody(t), "http://"+nobody(t)
			first := startEtcd(t, dir, client, "--listen-peer-urls="+peer)
			awaitOutput(t, "written", "put", "a", "kept", "--endpoint", client)
			list := "--initial-cluster=default=" + peer
			for _, name := range []string{"b", "c"} {
				own, ownClient := "http://"+nobody(t), nobody(t)
				list += "," + name + "=" + own
				awaitOutput(t, own[len("http://"):], "approve", own, "--endpoint", client)
				startEtcd(t, t.TempDir(), ownClient, "--name="+name, "--listen-peer-urls="+own, list, "--initial-cluster-state=existing")
				awaitOutput(t, "kept", "get", "a", "--endpoint", ownClient)
			}
			time.Sleep(5 * time.Second) // all vote by then
			restart := func(dir string) {
				first.signals <- os.Interrupt
				first.wait()
				first = startEtcd(t, dir, client, "--listen-peer-urls="+peer)
				awaitOutput(t, "kept", "get", "a", "--endpoint", client)
			}
			if reboot { // which empties the temporary directory
				t.Setenv("TMPDIR", temp)
				restart(dir)
			}
			restart(t.TempDir())
		})
	}
}
