package procedures

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// TestSwapBack starts etcd on directories that muster has used, by mistake and after `muster export-etcd`.
func TestSwapBack(t *testing.T) {
	procedures := []procedure{
		{name: "after a failed first start", steps: exportAfterFailedStart},
		{name: "after random requests", steps: exportAfterRandomRequests},
		{name: "after the quota was reached", steps: exportAfterAlarm},
		{name: "a cluster", steps: exportCluster},
		{name: "a cluster whose members differ", steps: exportDifferingMembers},
		{name: "with a log elsewhere", steps: exportWithWALDir},
		{name: "with the old log", steps: exportAndKeepOldLog},
	}
	for i := range procedures {
		procedures[i].musterOnly = "it changes between etcd and muster"
	}
	run(t, procedures)
}

// runAs starts m as the given kind, checks the value of "key", replaces it, and stops m.
func (m *member) runAs(kind system.Kind, expect, put string, flags ...string) {
	m.c.Helper()
	m.kind = kind
	m.start(flags...)
	m.expect("key", expect)
	m.put("key", put)
	m.stop()
	m.kind = system.Muster
}

// expectFenced checks that etcd doesn't start on the directory of m.
func (m *member) expectFenced(flags ...string) {
	m.c.Helper()
	m.kind = etcdKind()
	m.start(flags...)
	if m.awaitExit() == 0 {
		m.c.Fatalf("etcd has ended without an error:\n%s", m.LastLines(10))
	}
	m.kind = system.Muster
}

// export runs `muster export-etcd` on the directory of m, and returns its output.
func (m *member) export(flags ...string) string {
	m.c.Helper()
	out, err := m.c.tool("muster", append([]string{"export-etcd", "--data-dir=" + m.Dir}, flags...)...)
	m.c.check(err)
	m.kind = etcdKind()
	return out
}

// etcdFiles returns the directory to which muster has moved etcd's subdirectory member.
func (m *member) etcdFiles() string {
	m.c.Helper()
	dirs, _ := filepath.Glob(m.Dir + "/etcd-before-*/member")
	if len(dirs) != 1 {
		m.c.Fatalf("etcd's files are in %q", dirs)
	}
	return dirs[0]
}

// stoppedEtcd returns a stopped member of etcd in which "key" has the value "etcd".
func (c *cluster) stoppedEtcd(flags ...string) *member {
	c.Helper()
	m := c.foundEtcd(1, flags...)[0]
	m.put("key", "etcd")
	m.stop()
	return m
}

func exportAfterFailedStart(c *cluster) {
	m := c.stoppedEtcd()
	unchanged := c.keepsFiles(filepath.Join(m.Dir, "member"))
	m.kind = system.Muster
	m.start("--auth-token=jwt,pub-key=missing,priv-key=missing,sign-method=RS256")
	m.awaitExit()
	m.expectFenced()
	m.export()
	unchanged(filepath.Join(m.Dir, "member"))
	m.runAs(system.Muster, "etcd", "muster")
}

func exportAfterRandomRequests(c *cluster) {
	c.flags = []string{"--bcrypt-cost=4"}
	m := c.found(1)[0]
	m.enableUsers()
	m.sendRandomRequests(rand.New(rand.NewPCG(1, 0)), 300)
	want := m.dump()
	m.Kill()
	m.export()
	m.start()
	if got := m.dump(); !slices.Equal(got, want) || len(want) < 30 {
		c.Fatalf("etcd has\n%s\nbut muster had\n%s", strings.Join(got, ""), strings.Join(want, ""))
	}
}

// etcd would never end an alarm of one of muster's members.
func exportAfterAlarm(c *cluster) {
	m := c.found(1)[0]
	m.put("key", "muster")
	c.check(m.call(func(ctx context.Context, api api) error {
		_, err := api.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
		return err
	}))
	m.stop()
	m.export()
	m.runAs(etcdKind(), "muster", "etcd")
}

var exportedID = regexp.MustCompile(`cluster ID +(\w+)`)

func exportCluster(c *cluster) {
	all := c.foundEtcd(3)
	all[0].put("key", "etcd")
	for _, m := range all {
		m.expect("key", "etcd")
	}
	c.stopAll(all...)
	c.followRestoreAdvice(all)
	all[0].put("key", "muster")
	c.expectCluster(all...)
	if out, err := c.tool("muster", "export-etcd", "--data-dir="+all[0].Dir); err == nil {
		c.Fatalf("a running member was exported: %s", out)
	}
	for _, m := range all {
		m.expect("key", "muster")
	}
	for _, m := range all { // one after another, so that their logs differ
		m.stop()
	}
	// The manifest of kubeadm's first control plane lists only that member.
	if out, err := c.tool("muster", "export-etcd", "--data-dir="+all[0].Dir, initialCluster(all[0])); err == nil {
		c.Fatalf("one of three members was exported as a cluster of its own: %s", out)
	}
	var ids []string
	for _, m := range all {
		m.expectFenced()
		ids = append(ids, exportedID.FindStringSubmatch(m.export())[1])
	}
	c.startAll(all...)
	if got := fmt.Sprintf("%x", all[0].status().Header.ClusterId); !slices.Equal(ids, []string{got, got, got}) {
		c.Fatalf("etcd has the cluster ID %s, but the exports have printed %q", got, ids)
	}
	all[1].expect("key", "muster")

	added := c.newMember() // it must get the data, which is not in etcd's log
	added.kind = etcdKind()
	all[0].joinAsLearner(added).expect("key", "muster")
}

// A member that has missed a write must not serve beside those that have it.
func exportDifferingMembers(c *cluster) {
	all := c.found(3)
	all[0].put("key", "first")
	c.expectCluster(all...)
	all[0].Kill()
	all[1].put("key", "second")
	all[2].expect("key", "second")
	c.stopAll(all[1:]...)
	for _, m := range all {
		m.export()
	}
	all[0].start()
	c.startAll(all[1:]...)
	all[1].expect("key", "second")
	all[0].awaitLog("cluster ID mismatch")
}

func exportWithWALDir(c *cluster) {
	for _, walDir := range []string{".wal", "/member/wal"} {
		m := c.founders(1)[0]
		flag := "--wal-dir=" + m.Dir + walDir
		m.runAs(etcdKind(), "", "etcd", flag)
		m.runAs(system.Muster, "etcd", "first", flag)
		m.runAs(system.Muster, "first", "muster") // muster doesn't need the flag, but the export does
		m.expectFenced(flag)
		if walDir == ".wal" {
			_, err := c.tool("muster", "export-etcd", "--data-dir="+m.Dir)
			c.shell(regexp.MustCompile(`(?m)^  mv .*`).FindString(fmt.Sprint(err)))
		}
		m.export()
		m.runAs(etcdKind(), "muster", "etcd again", flag)
		m.runAs(system.Muster, "etcd again", "end", flag)
	}
}

// etcd may refuse to start, but it must not apply its old log to the exported data.
func exportAndKeepOldLog(c *cluster) {
	m := c.stoppedEtcd()
	m.runAs(system.Muster, "etcd", "muster")
	oldLog := m.etcdFiles() + "/wal"
	m.export()
	m.start("--wal-dir=" + oldLog)
	c.await("etcd ends or serves", func() error {
		out, err := m.tryCtl("get", "key", "--print-value-only", "--command-timeout=1s", "--dial-timeout=1s")
		if err == nil && out != "muster\n" {
			c.Fatalf("the key has %q", out)
		}
		if !m.Running() {
			return nil
		}
		return err
	})
}
