package migration

import (
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

func (c cluster) grant(id, ttl int64) {
	leases := pb.NewLeaseClient(c.client("root").ActiveConnection())
	get(leases.LeaseGrant(c.t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: ttl}))(c.t)
}

// etcd is restored from a backup and catches up while muster is down, so muster never sees
// its revision go back.
func TestRestoredEtcdIsNoticed(t *testing.T) {
	t.Parallel()
	for name, rewrite := range map[string]func(etcd cluster){
		"value":        func(etcd cluster) { etcd.put("a=2", "a=other") },
		"only history": func(etcd cluster) { etcd.put("a=other", "a=3", "b=1") },
		"compacted": func(etcd cluster) {
			get(etcd.client("").Compact(etcd.t.Context(), etcd.put("a=2", "a=other", "b=1", "b=2")))(etcd.t)
		},
		"compacted extra key": func(etcd cluster) {
			ctx, client := etcd.t.Context(), etcd.client("")
			get(client.Txn(ctx).Then(clientv3.OpPut("a", "2"), clientv3.OpPut("z", "")).Commit())(etcd.t)
			get(client.Compact(ctx, etcd.put("a=3")))(etcd.t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
			etcd.put("a=1")
			backup := etcd.save()
			etcd.put("a=2", "a=3")
			muster.follow(etcd)
			muster.kill()
			etcd.restore(backup)
			rewrite(etcd)
			muster.restart()
			muster.migrate("status").expect(0, "!yes")
			muster.migrate("finish", "--stop-writes").expect(1, "etcd and muster differ", "!yes")
			etcd.put("still=writable")
		})
	}
}

func TestDifferenceIsPermanent(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 3)
	backup := etcd.save()
	etcd.put("a=1")
	muster.follow(etcd)
	etcd.kill()
	muster.migrate("status").expect(0, "not known now")
	etcd.restore(backup)
	muster.awaitStatus(func(st status) bool { return differs(st) && st.Phase == "aborted" })
	etcd.put("a=1") // now no comparison could find the difference
	muster.restart()
	muster.awaitStatus(differs)
	muster.retry("migrate", "abort")
	muster.migrate("--from="+etcd.list()).expect(1, "etcd went back")
	muster.migrate("finish", "--stop-writes=false").expect(1, "etcd went back")

	// Follow the advice of `muster why`.
	if out := muster.muster("why"); !strings.Contains(out, "given up") || !strings.Contains(out, "empty data directories") {
		t.Errorf("muster why: %s", out)
	}
	muster.kill()
	for _, m := range muster.Members {
		must(t, os.RemoveAll(m.Dir))
	}
	muster.restart()
	muster.follow(etcd)
	muster.retry("migrate", "finish", "--stop-writes")
	muster.put("a=2")
}

// A restored etcd can have other passwords and TTLs under the same revisions and lease IDs.
func TestUsersAndLeasesOfRestoredEtcdAreCopied(t *testing.T) {
	t.Parallel()
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 1), start(t, system.Muster, 1)
	compacted := etcd.fill()
	backup := etcd.save()
	get(etcd.client("root").UserChangePassword(ctx, "reader", "lost"))(t)
	etcd.grant(9, 1000)
	muster.follow(etcd)
	muster.kill()
	etcd.restore(backup)
	get(etcd.client("root").UserChangePassword(ctx, "reader", "secret"))(t)
	etcd.grant(9, 2000)
	muster.restart()
	muster.awaitStatus(agrees)
	same(t, muster.describe(compacted), etcd.describe(compacted))
}

func TestChangeOfEtcdAfterTheSwitchIsReported(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(etcd, muster cluster, backup string){
		"key":   func(etcd, _ cluster, _ string) { etcd.put("late=1") },
		"lease": func(etcd, _ cluster, _ string) { etcd.grant(9, 1000) },
		"role":  func(etcd, _ cluster, _ string) { get(etcd.client("root").RoleAdd(etcd.t.Context(), "late"))(etcd.t) },
		"same revision": func(etcd, muster cluster, backup string) {
			muster.kill()
			etcd.restore(backup)
			etcd.put("a=other")
			muster.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
			etcd.fill()
			backup := etcd.save()
			etcd.put("a=1")
			muster.follow(etcd)
			muster.migrate("finish", "--stop-writes").expect(0, "yes", "refuses writes", "stop etcd now")
			etcd.disarm()
			muster.migrate("status").expect(0, "yes", "still takes writes")
			change(etcd, muster, backup)
			muster.migrate("finish", "--stop-writes").expect(1, "etcd and muster differ", "!yes", "!stop etcd now")
			etcd.kill()
			muster.restart()
			muster.migrate("finish").expect(1, "etcd and muster differ")
			muster.put("still=writable")
		})
	}
}

func TestStatusOnTheWayThereAndBack(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	etcd.fill()
	muster.follow(etcd)
	to := "--to=" + etcd.list()
	muster.migrate("back", to).expect(1, "not finished")
	muster.migrate("finish", "--stop-writes").expect(0, "yes")
	muster.restart()
	muster.migrate("finish").expect(0, "yes")
	muster.put("a=1")
	muster.migrate("status").expect(0, "muster has changed since", "!yes")
	etcd.restore(muster.save())
	muster.put("a=2")
	muster.migrate("back", to, "--stop-writes=false", "--quiet-period=1ms").expect(0, "same data")
	muster.migrate("status").expect(0, "moved_back", "still accepts writes", "!yes", "!stop etcd")
	muster.migrate("back", to, "--stop-writes").expect(0, "same data")
	muster.migrate("finish").expect(1, "moved_back", "muster refuses writes", "!yes", "!stop etcd")
	etcd.put("a=3")
	muster.migrate("back", to, "--stop-writes").expect(1, "differ", "an earlier run has stopped")
}
