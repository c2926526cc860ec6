package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Debian's unit names the member after the host. When the host is renamed, the other flags still have the old name.
func TestSoleMemberTakesANewName(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*etcdMember){
		"after it has served": (*etcdMember).serveAlone,
		"at the import":       (*etcdMember).restore,
		"after a restore": func(m *etcdMember) {
			m.restore()
			m.importInPlace(cmdline.ExitOK)
		},
		"with a lost state file": func(m *etcdMember) {
			m.serveAlone()
			m.check(os.Remove(m.path("state")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				m := newEtcdMember(t, "db")
				prepare(m)
				for i, name := range []string{"db.example.test", "db.example.test", "other"} {
					m.start("--name="+name, "--initial-cluster=db=http://"+m.peer)
					m.await(name, "members")
					if i == 0 {
						m.await("written", "put", "new", "value")
					}
					m.await("value", "get", "new")
					m.stop()
					if stored, err := muster.Inspect(m.dir); err != nil || stored.Name != name {
						t.Errorf("the directory has the name %q, want %q: %v", stored.Name, name, err)
					}
				}
			})
		})
	}
}

func TestMembersOfAClusterTakeNewNames(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		all := etcdCluster(t)
		a, b, c := all[0], all[1], all[2]
		list := "--initial-cluster=a=http://" + a.peer + ",b=http://" + b.peer + ",c=http://" + c.peer

		// The disk of a has ended up in the machine of b. A second start is refused as well.
		for range 2 {
			b.start(list, "--data-dir="+a.dir)
			if code := b.running.wait(); code != cmdline.ExitData || !strings.Contains(b.running.stderr.String(), "is that of member") {
				t.Fatalf("exit %d, %s", code, &b.running.stderr)
			}
		}

		for _, m := range all {
			m.start(list, "--name="+m.name+".example.test")
		}
		for _, m := range all {
			m.await("value", "get", "key")
			a.await(m.name+".example.test", "members")
		}

		// A member whose new name is taken serves, and can still change its address.
		c.stop()
		c.client = nobody(t)
		c.start(list, "--name=a.example.test")
		c.await("written", "put", "key", "value")
		a.await(c.client, "members")
		a.await("c.example.test", "members")
	})
}

// A clone of a stopped member's machine must not replace that member, which could then never return.
func TestCopyUnderANewNameAndAddressIsRefused(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		all := etcdCluster(t)
		a, clone := all[0], newEtcdMember(t, "d")
		list := "--initial-cluster=a=http://" + a.peer + ",b=http://" + all[1].peer + ",c=http://" + all[2].peer
		all[1].start(list)
		all[2].start(list)
		clone.check(os.CopyFS(clone.dir, os.DirFS(a.dir)))
		clone.start(list+",d=http://"+clone.peer, "--initial-cluster-state=existing")
		if code := clone.running.wait(); code != cmdline.ExitData || !strings.Contains(clone.running.stderr.String(), "--name a,") {
			t.Fatalf("exit %d, %s", code, &clone.running.stderr)
		}

		// The member itself moves as the error advises.
		a.peer = nobody(t)
		for _, name := range []string{"a", "moved"} {
			a.start(list, "--name="+name)
			a.await(name+" ", "members")
			a.await(a.peer, "members")
			a.await("written", "put", "key", "value")
			a.stop()
		}
	})
}

// Without etcd's flags a new name is refused, and the advice keeps the data.
func TestAdviceForANewNameKeepsTheData(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "db")
		serve := func(name string) {
			m.running = start(t, "serve", "--single", "--name", name, "--data-dir", m.dir, "--listen", m.client, "--peer-listen", m.peer)
		}
		serve("db")
		m.await("written", "put", "key", "value")
		m.stop()
		serve("db.example.test")
		code := m.running.wait()
		if code != cmdline.ExitData || !regexp.MustCompile(`set \S+ db;`).MatchString(m.running.stderr.String()) {
			t.Fatalf("exit %d, %s", code, &m.running.stderr)
		}
		serve("db")
		m.await("value", "get", "key")
	})
}
