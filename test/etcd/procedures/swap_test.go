package procedures

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// TestSwap starts muster on the directory of an etcd that has run.
func TestSwap(t *testing.T) {
	const startsOnEtcd = "it compares muster with etcd, or follows muster's advice"
	procedures := []procedure{
		{name: "and go back", steps: swapAndGoBack},
		{name: "after a cluster has shrunk", steps: swapShrunkCluster},
		{name: "etcd's files removed", steps: swapAndRemoveFiles},
		{name: "killed during the import", steps: swapAndKill},
		{name: "a cluster, by restore", steps: swapClusterByRestore},
		{name: "a cluster whose members differ", steps: swapDifferingMembers},
		{name: "a cluster, by migrate", steps: swapClusterByMigration},
	}
	for seed := range uint64(depth.Pick(2, 20)) {
		procedures = append(procedures, procedure{
			name:  fmt.Sprint("after random requests ", seed),
			steps: func(c *cluster) { swapAfterRandomRequests(c, seed) },
		})
	}
	for i := range procedures {
		procedures[i].musterOnly = startsOnEtcd
	}
	run(t, procedures)
}

func swapAndGoBack(c *cluster) {
	m := c.foundEtcd(1, "--backend-batch-interval=1h")[0]
	m.put("key", "only in the log")
	second := c.founders(1)[0]
	second.Dir = m.Dir
	second.expectRefusal("etcd is running")
	m.Kill()
	unchanged := c.keepsFiles(filepath.Join(m.Dir, "member"))
	m.runAs(system.Muster, "only in the log", "first")
	m.expectFenced()
	m.runAs(system.Muster, "first", "muster")
	unchanged(m.etcdFiles())

	m.export()
	m.runAs(etcdKind(), "muster", "etcd")
	m.runAs(etcdKind(), "etcd", "etcd again")
	m.runAs(system.Muster, "etcd again", "muster again")
	m.expectFenced()
}

func swapShrunkCluster(c *cluster) {
	all := c.foundEtcd(2, "--snapshot-count=5", "--strict-reconfig-check=false")
	m := all[0]
	for i := range 12 {
		m.put("key", fmt.Sprint(i))
	}
	m.remove(all[1])
	all[1].awaitExit()
	m.put("key", "last")
	if _, err := m.tryCtl("member", "add", "twin", "--peer-urls="+m.PeerURL()); err == nil {
		c.Fatal("etcd has added a member with an existing address")
	}
	m.Kill()
	m.kind = system.Muster
	m.start() // its flags still list both
	m.expect("key", "last")
	c.expectCluster(m)
}

func swapAndRemoveFiles(c *cluster) {
	m := c.foundEtcd(1)[0]
	m.stop()
	m.kind = system.Muster
	m.start()
	m.put("key", "muster")
	m.stop()

	c.shell("mkdir lost && cd " + m.Dir + " && mv identity state log snapshot machine ../lost")
	m.expectRefusal("they are missing here")
	c.shell("mv lost/* " + m.Dir + " && rm -r " + m.Dir + "/member")
	c.shell(m.expectRefusal("were removed")["rm"])
	m.start()
	m.expect("key", "muster")
}

// swapAndKill kills muster as soon as each of the files appears that an import creates on its way.
func swapAndKill(c *cluster) {
	m := c.foundEtcd(1)[0]
	for i := range 5 {
		m.put(fmt.Sprint("large", i), strings.Repeat("x", 1<<20))
	}
	m.put("key", "etcd")
	m.Kill()
	m.kind = system.Muster
	for _, name := range []string{"etcd-import.tmp/image/db", "etcd-member.json", "assembling/snapshot", "snapshot", "identity"} {
		m.start()
		for m.Running() && !exists(filepath.Join(m.Dir, name)) && !exists(filepath.Join(m.Dir, "identity")) {
			time.Sleep(100 * time.Microsecond)
		}
		m.Kill()
	}
	for _, name := range []string{"etcd-fence.tmp/member/snap/db", "etcd-before-*"} { // these are from the fence
		m.start()
		for m.Running() && !exists(filepath.Join(m.Dir, name)) && !exists(filepath.Join(m.Dir, "etcd-before-*")) {
			time.Sleep(100 * time.Microsecond)
		}
		m.Kill()
	}
	m.runAs(system.Muster, "etcd", "muster")
	m.expectFenced()
}

func exists(pattern string) bool {
	matches, _ := filepath.Glob(pattern)
	return len(matches) > 0
}

// followRestoreAdvice makes stopped members of etcd members of muster, and starts them.
func (c *cluster) followRestoreAdvice(all []*member) {
	c.Helper()
	for _, m := range all {
		m.kind = system.Muster
		c.shell(m.expectRefusal("members of an etcd cluster")["restore"])
	}
	for _, m := range all {
		m.start()
	}
}

func swapClusterByRestore(c *cluster) {
	all := c.foundEtcd(3)
	all[0].put("key", "etcd")
	for _, m := range all {
		m.expect("key", "etcd")
	}
	all[0].Kill()
	c.stopAll(all[1:]...)
	c.followRestoreAdvice(all)
	all[0].expect("key", "etcd")
	c.expectCluster(all...)
}

func swapDifferingMembers(c *cluster) {
	all := c.foundEtcd(3)
	all[0].Kill()
	all[1].put("key", "etcd")
	all[2].expect("key", "etcd")
	c.stopAll(all[1:]...)
	c.followRestoreAdvice(all)
	c.await("muster why shows the revisions", func() error {
		out, _ := c.tool("muster", "why", "--endpoint", all[0].Client)
		out = strings.Join(strings.Fields(out), " ")
		if !strings.Contains(out, "m1 has revision 1 (") || !strings.Contains(out, "m3 has revision 2 (") ||
			!strings.Contains(out, "keep the data of m") || !strings.Contains(out, "stop m1") {
			return fmt.Errorf("it prints: %s", out)
		}
		return nil
	}, all...)
	for _, m := range all[:2] {
		m.stop()
		m.wipe()
	}
	c.startAll(all[:2]...)
	all[0].expect("key", "etcd")
	c.expectCluster(all...)
}

func swapClusterByMigration(c *cluster) {
	all := c.foundEtcd(2)
	all[0].put("key", "etcd")
	all[0].stop()
	all[0].kind = system.Muster
	migrate := all[0].expectRefusal("members of an etcd cluster")["migrate"]
	all[0].kind = etcdKind()
	c.startAll(all[0])
	m := c.found(1)[0]
	c.shell(migrate + " --endpoint " + m.Client)
	m.expect("key", "etcd")
}

// swapAfterRandomRequests compares muster with etcd before a crash, and after a restart on a copy of the
// directory. The database is put back to an earlier state, as if etcd had not committed it since.
func swapAfterRandomRequests(c *cluster, seed uint64) {
	c.flags = []string{"--bcrypt-cost=4"}
	m := c.foundEtcd(1)[0]
	random := rand.New(rand.NewPCG(seed, 0))
	m.sendRandomRequests(random, 40*int(seed%2))
	m.stop()
	c.shell("cp " + m.Dir + "/member/snap/db early.db")
	c.startAll(m)
	m.enableUsers()
	m.sendRandomRequests(random, 300)
	want := m.dump()
	m.Kill()
	c.shell(fmt.Sprintf("cp early.db %s/member/snap/db && cp -r %[1]s %[1]s.copy", m.Dir))
	compare := func(kind system.Kind) {
		m.kind = kind
		m.start()
		if got := m.dump(); !slices.Equal(got, want) || len(want) < 30 {
			c.Fatalf("%s has\n%s\nbut etcd had\n%s", kind.Name, strings.Join(got, ""), strings.Join(want, ""))
		}
		m.Kill()
	}
	compare(system.Muster)
	// At a restart, etcd before 3.7 drops the reads from transactions. It then executes those that
	// had failed because they read a compacted or future revision.
	if *earlierEtcd == "" {
		m.Dir += ".copy"
		compare(system.Etcd)
	}
}

// login returns a client of m, as soon as m accepts the user. The password is the user's name.
func (m *member) login(user string) (client *clientv3.Client) {
	m.c.Helper()
	m.c.await(m.Name+" accepts "+user, func() (err error) {
		client, err = clientv3.New(clientv3.Config{
			Endpoints: []string{m.Client}, Username: user, Password: user, Logger: zap.NewNop(), DialTimeout: 20 * time.Second,
		})
		return err
	}, m)
	m.c.Cleanup(func() { client.Close() })
	return client
}

func (m *member) enableUsers() {
	root, ctx := m.login(""), m.c.Context()
	check := func(_ any, err error) { m.c.check(err) }
	for _, name := range []string{"root", "app"} {
		check(root.UserAdd(ctx, name, name))
		check(root.RoleAdd(ctx, name))
		check(root.UserGrantRole(ctx, name, name))
	}
	check(root.RoleGrantPermission(ctx, "app", "k0", "k4", clientv3.PermissionType(clientv3.PermReadWrite)))
	check(root.AuthEnable(ctx))
}

// sendRandomRequests sends requests of all kinds, of which many fail or are denied.
func (m *member) sendRandomRequests(r *rand.Rand, n int) {
	clients := []*clientv3.Client{m.login("root"), m.login("app"), m.login("")}
	root := clients[0]
	key := func() string { return fmt.Sprint("k", r.IntN(8)) }
	name := func() string { return fmt.Sprint("n", r.IntN(2)) }
	leases := []clientv3.LeaseID{0, 1}
	lease := func() clientv3.LeaseID { return leases[r.IntN(len(leases))] }
	ctx, cancel := context.WithTimeout(m.c.Context(), system.Patience)
	defer cancel()
	for i := range n {
		client, value := clients[r.IntN(5)%3], fmt.Sprint(i)
		switch r.IntN(22) {
		default:
			client.Put(ctx, key(), value, clientv3.WithLease(lease()))
		case 0:
			client.Put(ctx, key(), "", clientv3.WithIgnoreValue())
		case 1:
			client.Delete(ctx, key(), clientv3.WithRange(key()))
		case 2, 3, 4:
			client.Txn(ctx).If(clientv3.Compare(clientv3.Version(key()), ">", r.IntN(3))).
				Then(clientv3.OpPut(key(), value), clientv3.OpDelete(key())).
				Else(clientv3.OpPut(key(), value), clientv3.OpGet(key(), clientv3.WithRev(r.Int64N(40)))).Commit()
		case 5, 6:
			if resp, err := root.Grant(ctx, 600+r.Int64N(100)); err == nil {
				leases = append(leases, resp.ID)
			}
		case 7:
			client.Revoke(ctx, lease())
		case 8:
			root.Compact(ctx, r.Int64N(int64(i/8+1)))
		case 9:
			client.UserAdd(ctx, name(), "first")
			client.RoleAdd(ctx, name())
		case 10:
			client.UserChangePassword(ctx, name(), "second")
		case 11:
			client.UserGrantRole(ctx, []string{"app", name()}[r.IntN(2)], name())
		case 12:
			client.RoleGrantPermission(ctx, name(), key(), "", clientv3.PermissionType(r.IntN(3)))
		case 13:
			client.RoleRevokePermission(ctx, name(), key(), "")
			client.UserRevokeRole(ctx, "app", name())
		case 14:
			client.UserDelete(ctx, "n1")
			client.RoleDelete(ctx, "n1")
		}
	}
	m.c.check(ctx.Err())
}

// dump returns the keys at each revision, and the leases, users and roles, as lines of text.
func (m *member) dump() (lines []string) {
	root := m.login("root")
	ctx, cancel := context.WithTimeout(m.c.Context(), system.Patience)
	defer cancel()
	add := func(values ...any) { lines = append(lines, fmt.Sprintln(values...)) }
	for revision := int64(1); ; revision++ {
		resp, err := root.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(revision))
		if err == rpctypes.ErrFutureRev {
			break
		}
		if err != rpctypes.ErrCompacted {
			m.c.check(err)
			add(revision, resp.Kvs)
		}
	}
	leases, err := root.Leases(ctx)
	m.c.check(err)
	for _, l := range leases.Leases {
		resp, err := root.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		m.c.check(err)
		add("lease", l.ID, resp.GrantedTTL, len(resp.Keys))
	}
	users, err := root.UserList(ctx)
	m.c.check(err)
	for _, name := range users.Users {
		resp, err := root.UserGet(ctx, name)
		m.c.check(err)
		_, first := root.Authenticate(ctx, name, "first")
		_, second := root.Authenticate(ctx, name, "second")
		add("user", name, resp.Roles, first, second)
	}
	roles, err := root.RoleList(ctx)
	m.c.check(err)
	for _, name := range slices.DeleteFunc(roles.Roles, func(r string) bool { return r == "root" }) { // releases list it differently
		resp, err := root.RoleGet(ctx, name)
		m.c.check(err)
		add("role", name, resp.Perm)
	}
	slices.Sort(lines)
	return lines
}
