package migration

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

var etcdDir = flag.String("etcd", "", "directory with etcd and etcdutl of another release; tests that need a missing etcdutl are skipped")

var musterProgram = flag.String("muster", "", "another build of muster to test or measure")

const login = "--user=root:secret"

// TestMain raises the default parallelism, because the tests mostly wait for elections.
func TestMain(m *testing.M) {
	flag.Set("test.parallel", fmt.Sprint(2*runtime.GOMAXPROCS(0))) // m.Run parses the command line afterwards
	ramdisk.Use()
	m.Run()
}

func etcdKind() system.Kind {
	if *etcdDir != "" {
		return system.Etcd.Program(filepath.Join(*etcdDir, "etcd"))
	}
	return system.Etcd
}

func etcdutl(t *testing.T) string {
	if *etcdDir == "" {
		return get(system.Build("etcdutl", "test/etcd/tools", "go.etcd.io/etcd/etcdutl/v3"))(t)
	}
	path, err := exec.LookPath(filepath.Join(*etcdDir, "etcdutl"))
	if err != nil {
		t.Skip(err)
	}
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// get returns a function that returns v, or fails the test with err.
func get[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		must(t, err)
		return v
	}
}

func await(t *testing.T, check func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), system.Patience)
	defer cancel()
	must(t, eventually.Within(system.Patience, func() error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		return check(ctx)
	}))
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, args, err, out)
	}
	return string(out)
}

// cluster is a running etcd or muster.
type cluster struct {
	*system.Cluster
	t *testing.T
}

func start(t *testing.T, kind system.Kind, n int) cluster {
	if kind.Name == system.Muster.Name {
		kind = kind.Program(*musterProgram)
	}
	return cluster{system.Start(t, kind, n), t}
}

func (c cluster) list() string { return strings.Join(c.Endpoints(), ",") }

// muster runs a command against the cluster, which must be a muster.
func (c cluster) muster(args ...string) string {
	c.t.Helper()
	return run(c.t, c.Members[0].Program, append(args, "--endpoint="+c.list(), "--timeout=30s", login)...)
}

// client returns a client. All users have the same password.
func (c cluster) client(user string) *clientv3.Client {
	c.t.Helper()
	client := get(clientv3.New(clientv3.Config{
		Endpoints: c.Endpoints(), Username: user, Password: "secret", DialTimeout: system.Patience, Logger: zap.NewNop(),
	}))(c.t)
	c.t.Cleanup(func() { client.Close() })
	return client
}

// killLeader kills the leader, and starts it again when the others have elected one.
func (c cluster) killLeader() {
	client := c.client("")
	leader := func() (found *testproc.Member) {
		await(c.t, func(ctx context.Context) error {
			for _, found = range c.Members {
				if !found.Running() {
					continue
				}
				if st, err := client.Status(ctx, found.Client); err == nil && st.Leader == st.Header.MemberId {
					return nil
				}
			}
			return fmt.Errorf("%s has no leader", c.Kind.Name)
		})
		return found
	}
	old := leader()
	old.Kill()
	leader()
	must(c.t, old.Start())
	must(c.t, old.WaitReady())
}

// restore replaces the data of the cluster by a snapshot. A muster must have one member.
func (c cluster) restore(file string, flags ...string) {
	c.t.Helper()
	c.restoreStopped(file, flags...)
	c.restart()
}

// restoreStopped is like restore, but leaves the members stopped.
func (c cluster) restoreStopped(file string, flags ...string) {
	c.t.Helper()
	c.kill()
	for _, m := range c.Members {
		must(c.t, m.Wipe())
		program := m.Program
		if m.Kind == testproc.KindEtcd {
			program = etcdutl(c.t)
		}
		run(c.t, program, append(m.RestoreArgs(file), flags...)...)
	}
}

// fill uses every feature of the store, and enables authentication. It returns the compacted
// revision.
func (c cluster) fill() (compacted int64) {
	t, ctx, client := c.t, c.t.Context(), c.client("")
	for id := range int64(3) {
		get(pb.NewLeaseClient(client.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id + 1, TTL: 3600 + id}))(t)
	}
	for i := range 60 {
		key := fmt.Sprintf("k/%d\x00\x01\xff", i%9)
		ops := []clientv3.Op{clientv3.OpPut(key, strings.Repeat("v", i*i*3), clientv3.WithLease(clientv3.LeaseID(i%4)))}
		switch {
		case i%10 == 7:
			ops = []clientv3.Op{clientv3.OpDelete("k/2", clientv3.WithRange("k/6"))}
		case i%4 == 0 && i > 0:
			ops = append(ops, clientv3.OpPut(fmt.Sprint("once/", i), ""), clientv3.OpDelete(fmt.Sprint("once/", i*2/3)))
		}
		if resp := get(client.Txn(ctx).Then(ops...).Commit())(t); i == 24 { // a revision with puts and a delete
			compacted = resp.Header.Revision
		}
	}
	get(client.Compact(ctx, compacted, clientv3.WithCompactPhysical()))(t)
	get(client.Revoke(ctx, 3))(t)
	for _, name := range []string{"root", "reader"} {
		get(client.UserAdd(ctx, name, "secret"))(t)
		get(client.RoleAdd(ctx, name))(t)
		get(client.UserGrantRole(ctx, name, name))(t)
	}
	get(client.UserAddWithOptions(ctx, "certificate", "", &clientv3.UserAddOptions{NoPassword: true}))(t)
	get(client.RoleGrantPermission(ctx, "reader", "k/", "k0", clientv3.PermissionType(clientv3.PermRead)))(t)
	get(client.AuthEnable(ctx))(t)
	return compacted
}

// describe returns the keys at each revision from compacted on, the events after it, and all
// leases, users and roles.
func (c cluster) describe(compacted int64) (lines []string) {
	t, client := c.t, c.client("root")
	ctx, cancel := context.WithTimeout(t.Context(), system.Patience)
	defer cancel()
	add := func(values ...any) { lines = append(lines, fmt.Sprintln(values...)) }
	current := get(client.Get(ctx, "k"))(t).Header.Revision
	_, err := client.Get(ctx, "k", clientv3.WithRev(compacted-1))
	add("revision", current, err)
	for rev := compacted; rev <= current; rev++ {
		for _, kv := range get(client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(rev)))(t).Kvs {
			add("at", rev, kv)
		}
	}
	lines = append(lines, events(t, client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(compacted+1)), compacted, current)...)
	sorted := len(lines)
	for _, l := range get(client.Leases(ctx))(t).Leases {
		lease := get(client.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys()))(t)
		slices.SortFunc(lease.Keys, slices.Compare)
		add("lease", l.ID, lease.GrantedTTL, lease.Keys)
	}
	for _, name := range get(client.UserList(ctx))(t).Users {
		add("user", name, get(client.UserGet(ctx, name))(t).Roles)
	}
	add("roles", get(client.RoleList(ctx))(t).Roles, get(client.RoleGet(ctx, "reader"))(t).Perm)
	for _, key := range []string{"k/1", "once/0"} {
		_, err := c.client("reader").Get(ctx, key)
		add("read", key, err)
	}
	slices.Sort(lines[sorted:])
	return lines
}

// events returns the watch's events for the revisions in (after, last], as text.
func events(t *testing.T, watch clientv3.WatchChan, after, last int64) (lines []string) {
	t.Helper()
	for after < last {
		select {
		case resp, ok := <-watch:
			if !ok || resp.Err() != nil {
				t.Fatalf("the watch ended after revision %d: %v", after, resp.Err())
			}
			for _, e := range resp.Events {
				if after = e.Kv.ModRevision; after <= last {
					lines = append(lines, fmt.Sprintln(e.Type, e.Kv, e.PrevKv))
				}
			}
		case <-time.After(system.Patience):
			t.Fatalf("the watch has no event after revision %d", after)
		}
	}
	return lines
}

func same(t *testing.T, got, want []string) {
	t.Helper()
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("line %d is\n%.300s\nwant\n%.300s", i, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d lines, want %d", len(got), len(want))
	}
}
