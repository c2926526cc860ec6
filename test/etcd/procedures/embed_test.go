package procedures

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
)

// TestEmbedded hands etcd's configuration file and data directory to package server, as programs that embed etcd do.
func TestEmbedded(t *testing.T) {
	const why = "it calls package server"
	run(t, []procedure{
		{name: "one member", steps: embedOneMember, musterOnly: why},
		{name: "only the directory", steps: embedOnlyTheDirectory, musterOnly: why},
		{name: "a cluster", steps: embedCluster, musterOnly: why},
	})
}

// fileConfig writes etcd's configuration file for m, and returns what package server reads from it.
func (m *member) fileConfig(all ...*member) server.Config {
	m.c.Helper()
	file := fmt.Sprintf("name: %s\r\ndata-dir: %s\r\nsnapshot-count: 10000\r\ninitial-cluster: %s\r\n"+
		"listen-client-urls: %s\r\nadvertise-client-urls: %[4]s\r\nlisten-peer-urls: %s\r\ninitial-advertise-peer-urls: %[5]s\r\n",
		m.Name, m.Dir, strings.TrimPrefix(initialCluster(all...), "--initial-cluster="), m.ClientURL(), m.PeerURL())
	m.c.check(os.WriteFile(m.Dir+".yml", []byte(file), 0o600))
	cfg, err := server.ConfigFromEtcdFile(m.c.Context(), m.Dir+".yml")
	m.c.check(err)
	return cfg
}

func (c *cluster) embed(cfg server.Config) *server.Server {
	c.Helper()
	s, err := server.Start(c.Context(), cfg)
	c.check(err)
	c.Cleanup(func() { s.Close() })
	return s
}

// replaceValue checks the value of "key" at a member that is no process of its own, and replaces it.
func (m *member) replaceValue(expect, put string) {
	m.c.Helper()
	m.c.await(m.Name+" has "+expect, func() error {
		out, err := m.tryCtl("get", "key", "--print-value-only")
		if err == nil && strings.TrimSpace(out) != expect {
			m.c.Fatalf("the key has %q, want %q", out, expect)
		}
		return err
	})
	m.ctl("put", "key", put)
}

func embedOneMember(c *cluster) {
	m := c.stoppedEtcd()
	for _, values := range [][2]string{{"etcd", "first"}, {"first", "second"}} {
		s := c.embed(m.fileConfig(m))
		m.replaceValue(values[0], values[1])
		c.check(s.Stop(c.Context()))
		m.expectFenced()
	}
	m.export()
	m.runAs(etcdKind(), "second", "etcd again")
}

func embedOnlyTheDirectory(c *cluster) {
	m := c.stoppedEtcd()
	cfg := server.Config{Listen: m.Client, Node: muster.Config{DataDir: m.Dir, PeerListen: m.Peer, Single: true}}
	s := c.embed(cfg)
	m.replaceValue("etcd", "muster")
	c.check(s.Close())
	m.expectFenced()

	c.shell("cd " + m.Dir + " && rm -r member")
	if _, err := server.Start(c.Context(), cfg); !errors.Is(err, muster.ErrData) {
		c.Fatalf("without the stub, the start gives %v", err)
	}
	c.shell("cd " + m.Dir + " && mv etcd-before-*/member .")
	if _, err := server.Restore(m.Dir, m.Dir, server.RestoreOptions{}); !errors.Is(err, muster.ErrData) {
		c.Fatalf("the restore of outdated files gives %v", err)
	}
}

func embedCluster(c *cluster) {
	all := c.foundEtcd(3)
	all[0].put("key", "etcd")
	var seeds []string
	for _, m := range all {
		m.expect("key", "etcd")
		seeds = append(seeds, m.Peer)
	}
	c.stopAll(all...)
	for _, m := range all {
		cfg := m.fileConfig(all...)
		if _, err := server.Start(c.Context(), cfg); !errors.Is(err, server.ErrEtcdCluster) || !strings.Contains(err.Error(), "Stop etcd on all") {
			c.Fatalf("the start on one of three members gives %v", err)
		}
		_, err := server.Restore(m.Dir, m.Dir, server.RestoreOptions{Name: m.Name, Cluster: cfg.Node.Cluster, Seeds: strings.Join(seeds, ",")})
		c.check(err)
		c.embed(cfg)
	}
	all[2].replaceValue("etcd", "muster")
}
