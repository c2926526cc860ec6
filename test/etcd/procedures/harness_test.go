package procedures

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "6") // procedures mostly wait; m.Run parses the command line afterwards
	ramdisk.Use()
	os.Exit(m.Run())
}

// procedure is a row of a table of procedures.
type procedure struct {
	name    string
	members int      // the number of members that run when steps is called; may be 0
	flags   []string // etcd's flags for every member, in addition to the usual ones
	steps   func(c *cluster)

	// musterOnly says why the procedure can't run on etcd. It is empty if it runs on both.
	musterOnly string
}

// run runs each procedure on etcd and on muster, in parallel. A run on etcd checks only the test itself,
// so below full depth only the first procedure runs there.
func run(t *testing.T, procedures []procedure) {
	t.Parallel()
	for i, p := range procedures {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			for _, kind := range system.Kinds() {
				if p.musterOnly != "" && kind.Name != system.Muster.Name {
					continue
				}
				t.Run(kind.Name, func(t *testing.T) {
					if kind.Name == system.Etcd.Name && i > 0 && !depth.Full() {
						t.Skip("runs on etcd with TEST_DEEP=1")
					}
					t.Parallel()
					c := &cluster{T: t, kind: kind, dir: t.TempDir(), flags: p.flags}
					c.found(p.members)
					p.steps(c)
				})
			}
		})
	}
}

// cluster is the set of servers on which a procedure runs. Its methods end the test if they
// fail, except for those that return an error.
type cluster struct {
	*testing.T
	kind    system.Kind // the server that new members run
	dir     string      // a temporary directory, with the members' data directories and logs
	flags   []string
	members []*member // all that newMember has returned, whether they run or not
}

// member is a server of a cluster. A procedure may change its fields between two runs.
type member struct {
	*testproc.Member
	c       *cluster
	kind    system.Kind
	initial []string // the flags --initial-cluster, --initial-cluster-state and the like
}

func (c *cluster) isMuster() bool { return c.kind.Name == system.Muster.Name }

func (c *cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// newMember returns a member with free ports and no data directory, without starting it. The
// members are named m1, m2 and so on.
func (c *cluster) newMember() *member {
	name := fmt.Sprint("m", len(c.members)+1)
	m := &member{Member: testproc.NewMember(c, c.dir, name, testproc.Config{}), c: c, kind: c.kind}
	c.members = append(c.members, m)
	return m
}

// founders returns n new members with the flags to found a cluster, without starting them.
func (c *cluster) founders(n int) []*member {
	var all []*member
	for range n {
		all = append(all, c.newMember())
	}
	for _, m := range all {
		m.initial = []string{initialCluster(all...), "--initial-cluster-state=new"}
	}
	return all
}

// found starts a new cluster of n members, and waits until they are ready.
func (c *cluster) found(n int) []*member {
	c.Helper()
	all := c.founders(n)
	c.startAll(all...)
	return all
}

// startAll starts the members, and then waits until they are ready.
func (c *cluster) startAll(all ...*member) {
	c.Helper()
	for _, m := range all {
		m.start()
	}
	for _, m := range all {
		m.awaitReady()
	}
}

// initialCluster returns the flag --initial-cluster that lists the members.
func initialCluster(all ...*member) string {
	var list []*testproc.Member
	for _, m := range all {
		list = append(list, m.Member)
	}
	return "--initial-cluster=" + testproc.InitialCluster(list)
}

// start starts the member with its usual flags, m.initial and the given flags. It does not wait.
func (m *member) start(flags ...string) {
	m.c.Helper()
	program, err := m.kind.Build()
	m.c.check(err)
	m.Program, m.Kind = program, testproc.KindEtcd
	if m.kind.Name == system.Muster.Name {
		m.Kind = testproc.KindMusterAsEtcd
	}
	// A shorter election timeout lets a busy machine cause elections, which interrupt the steps.
	timing := []string{"--heartbeat-interval=50", "--election-timeout=1000"}
	m.c.check(m.Start(slices.Concat(timing, m.c.flags, m.initial, flags)...))
}

// stop sends SIGTERM and waits until the process has ended.
func (m *member) stop() {
	m.c.Helper()
	m.c.check(m.Stop(system.Patience))
}

// wipe removes the data directory of a member that does not run.
func (m *member) wipe() {
	m.c.Helper()
	m.c.check(m.Wipe())
}

// awaitReady waits until the member serves linearizable reads. A learner of etcd never does.
func (m *member) awaitReady() {
	m.c.Helper()
	m.c.await(m.Name+" is ready", func() error {
		return m.call(func(ctx context.Context, api api) error { return api.read(ctx) })
	}, m)
}

// awaitExit waits until the process ends by itself, and returns its exit code.
func (m *member) awaitExit() int {
	m.c.Helper()
	m.c.check(m.Wait(system.Patience))
	return m.ExitCode()
}

// await calls done until it returns nil. It fails at once if one of the given members ends.
func (c *cluster) await(what string, done func() error, running ...*member) {
	c.Helper()
	err := eventually.Within(system.Patience, func() error {
		err := done()
		for _, m := range running {
			if err != nil && !m.Running() {
				c.Fatalf("waiting until %s: %v", what, m.Alive())
			}
		}
		return err
	})
	if err != nil {
		c.Fatalf("waiting until %s: %v", what, err)
	}
}

// ctl runs etcdctl with this member as its endpoint, and returns the standard output.
func (m *member) ctl(args ...string) string {
	m.c.Helper()
	out, err := m.tryCtl(args...)
	m.c.check(err)
	return out
}

// tryCtl is like ctl, but returns an error that includes what etcdctl has printed.
func (m *member) tryCtl(args ...string) (string, error) {
	flags := []string{"--endpoints=" + m.ClientURL(), "--dial-timeout=20s", "--command-timeout=20s"}
	return m.c.tool("etcdctl", slices.Concat(flags, args)...)
}

// tool runs etcdctl, etcdutl or muster, and returns the standard output. An error includes
// all output.
func (c *cluster) tool(name string, args ...string) (string, error) {
	build := system.Muster.Build
	if name != "muster" {
		build = func() (string, error) { return system.Build(name, "test/etcd/tools", "go.etcd.io/etcd/"+name+"/v3") }
	}
	program, err := build()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(c.Context(), system.Patience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = c.dir, testproc.CleanEnv(os.Environ()), &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s %s: %w\n%s%s", name, strings.Join(args, " "), err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

// path returns the path of a file in the cluster's temporary directory.
func (c *cluster) path(name string) string { return filepath.Join(c.dir, name) }
