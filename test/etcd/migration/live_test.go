package migration

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// writer puts and deletes keys until it is stopped.
type writer struct {
	t            *testing.T
	stop         func()
	revision     atomic.Int64     // of the last acknowledged write
	acknowledged map[string]int64 // revisions by key; complete after stop
}

func startWriter(t *testing.T, client *clientv3.Client) *writer {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	w := &writer{t: t, acknowledged: map[string]int64{}, stop: func() { cancel(); group.Wait() }}
	group.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			key := fmt.Sprint("w/", i)
			resp, err := client.Txn(ctx).Then(clientv3.OpPut(key, "v"), clientv3.OpPut(fmt.Sprint("x/", i%7), key), clientv3.OpDelete(fmt.Sprint("x/", (i+3)%7))).Commit()
			if cancel(); err == nil {
				w.acknowledged[key] = resp.Header.Revision
				w.revision.Store(resp.Header.Revision)
			}
			time.Sleep(10 * time.Millisecond) // limits the load
		}
	})
	return w
}

// await waits until c has a write that was made after the call.
func (w *writer) await(c cluster) {
	w.t.Helper()
	client, revision := c.client("root"), w.revision.Load()+20
	await(w.t, func(ctx context.Context) error {
		_, err := client.Get(ctx, "k", clientv3.WithRev(revision))
		return err
	})
}

// check checks that c has each acknowledged write at its revision, and returns c's revision.
func (w *writer) check(c cluster) int64 {
	w.t.Helper()
	w.stop()
	resp, found := get(c.client("root").Get(w.t.Context(), "w/", clientv3.WithPrefix()))(w.t), 0
	for _, kv := range resp.Kvs {
		if w.acknowledged[string(kv.Key)] == kv.CreateRevision {
			found++
		}
	}
	if found != len(w.acknowledged) || found == 0 {
		w.t.Fatalf("%s has %d of %d acknowledged writes", c.Kind.Name, found, len(w.acknowledged))
	}
	return resp.Header.Revision
}

// putMany puts n keys. With long keys, a revision that deletes them is larger than a command.
func putMany(t *testing.T, client *clientv3.Client, format string, n int, opts ...clientv3.OpOption) {
	for i := 0; i < n; {
		var ops []clientv3.Op
		for ; i < n && len(ops) < 100; i++ {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf(format, i), "v", opts...))
		}
		await(t, func(ctx context.Context) error {
			_, err := client.Txn(ctx).Then(ops...).Commit()
			return err
		})
	}
}

// retry runs a command until it succeeds, because an election may be in progress.
func (c cluster) retry(args ...string) {
	c.t.Helper()
	await(c.t, func(context.Context) error {
		if out, err := exec.Command(c.Members[0].Program, append(args, "--endpoint="+c.list())...).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

func TestLiveMoveSurvivesKilledLeaders(t *testing.T) {
	t.Parallel()
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 3), start(t, system.Muster, 3)
	source := etcd.client("")
	watch := func(client *clientv3.Client) clientv3.WatchChan {
		return client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(2))
	}
	moving := etcd.client("") // is pointed at muster later
	onEtcd, moved := watch(source), watch(moving)
	putMany(t, source, "large/%05000d", 1000)
	w := startWriter(t, source)

	muster.retry("migrate", "--from="+etcd.list(), "--no-wait")
	muster.killLeader()
	w.await(muster)
	onMuster := watch(muster.client(""))
	await(t, func(ctx context.Context) error {
		_, err := source.Delete(ctx, "large/", clientv3.WithPrefix())
		return err
	})
	etcd.killLeader()
	w.await(muster)
	muster.killLeader()
	w.await(muster)
	muster.retry("migrate", "finish", "--stop-writes")

	last := w.check(muster)
	if _, err := source.Put(ctx, "late", ""); err == nil {
		t.Error("etcd takes writes after the switch")
	}
	want := events(t, onEtcd, 1, last)
	same(t, events(t, onMuster, 1, last), want)
	same(t, events(t, moved, 1, last), want)

	for _, m := range etcd.Members {
		m.Kill()
	}
	putMany(t, muster.client(""), "after/%d", 1)
	moving.SetEndpoints(muster.Endpoints()...)
	if got := events(t, moved, last, last+1); len(got) != 1 || !strings.Contains(got[0], "after/0") {
		t.Errorf("the resumed watch got %.300q, want only the first write on muster", got)
	}
}

// While muster is down, etcd compacts revisions that muster lacks. Later it changes what no
// watch shows.
func TestLiveMoveCarriesLeasesUsersAndCompactions(t *testing.T) {
	t.Parallel()
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 1), start(t, system.Muster, 1)
	compacted := etcd.fill()
	muster.muster("migrate", "--from="+etcd.list())
	same(t, muster.describe(compacted), etcd.describe(compacted))

	source, m := etcd.client("root"), muster.Members[0]
	m.Kill()
	get(source.Revoke(ctx, 2))(t)
	get(source.Delete(ctx, "once/4", clientv3.WithPrefix()))(t)
	compacted = get(source.Put(ctx, "k/new", "1"))(t).Header.Revision
	get(source.Compact(ctx, compacted, clientv3.WithCompactPhysical()))(t)
	must(t, m.Start())
	must(t, m.WaitReady())
	await(t, func(context.Context) error {
		if out := muster.muster("migrate", "status"); !strings.Contains(out, fmt.Sprint("yes, compared at revision ", compacted)) {
			return errors.New(out)
		}
		return nil
	})

	get(source.UserAdd(ctx, "late", "secret"))(t)
	get(source.UserDelete(ctx, "certificate"))(t)
	get(source.Grant(ctx, 1000))(t)
	compacted = get(source.Put(ctx, "k/new", "2", clientv3.WithLease(get(source.Grant(ctx, 2000))(t).ID)))(t).Header.Revision
	get(source.Compact(ctx, compacted))(t)
	left := get(source.TimeToLive(ctx, 1))(t).TTL
	muster.muster("migrate", "finish", "--stop-writes=false", "--quiet-period=3s")
	same(t, muster.describe(compacted), etcd.describe(compacted))
	muster.client("late")
	if got := get(muster.client("root").TimeToLive(ctx, 1))(t).TTL; got > left || got < left-120 {
		t.Errorf("the lease has %d s left; it had %d s before the switch", got, left)
	}
}

// A lease must not expire in the copy while a client renews it in etcd, but after the switch.
func TestLeaseExpiresOnlyAfterTheSwitch(t *testing.T) {
	t.Parallel()
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 1), start(t, system.Muster, 1)
	source, target := etcd.client(""), muster.client("")
	lease := get(source.Grant(ctx, 9))(t).ID
	renewals := get(source.KeepAlive(ctx, lease))(t)
	get(source.Put(ctx, "lock", "", clientv3.WithLease(lease)))(t)
	muster.muster("migrate", "--from="+etcd.list())
	for range 5 { // one every three seconds
		<-renewals
	}
	if out := muster.muster("migrate", "finish", "--stop-writes", "--lease-grace=0s"); !strings.Contains(out, "compared at revision 2") {
		t.Fatal(out)
	}
	if got := events(t, target.Watch(ctx, "lock", clientv3.WithRev(3)), 2, 3); !strings.HasPrefix(got[0], "DELETE") {
		t.Errorf("got %q, want the expiry of the lease", got)
	}
	muster.restore(etcd.save()) // a last backup of etcd must not keep the alarm
	putMany(t, muster.client(""), "k%d", 1)
}

// If the switch fails after it has stopped etcd's writes, etcd must take writes again.
func TestFailedFinishResumesWrites(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	muster.muster("migrate", "--from="+etcd.list())
	etcd.raiseAlarm(etcdsnap.MigrationAlarm, pb.AlarmType_CORRUPT) // as the switch does
	must(t, etcd.Members[0].Stop(system.Patience))
	out, err := exec.Command(muster.Members[0].Program, "migrate", "finish", "--stop-writes", "--wait=1s", "--endpoint="+muster.list()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "timed out") {
		t.Fatalf("finish without etcd: %v\n%s", err, out)
	}
	muster.muster("migrate", "abort")
	must(t, etcd.Members[0].Start())
	putMany(t, etcd.client(""), "k%d", 1)
}

func TestLiveMoveOverTLS(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "etcd")
	pair := ca.Issue("client", -time.Hour, time.Hour)
	etcd, muster := start(t, etcdKind().TLS(testproc.TLSFiles{CA: ca.File, Cert: pair.Cert, Key: pair.Key}), 1), start(t, system.Muster, 1)
	tls := []string{"--cacert=" + ca.File, "--cert=" + pair.Cert, "--key=" + pair.Key}
	run(t, muster.Members[0].Program, append(tls, "put", "k", "over TLS", "--endpoint="+etcd.list())...)
	muster.muster(append([]string{"migrate", "--from=https://" + etcd.list()}, tls...)...)
	if out := muster.muster("get", "k"); !strings.Contains(out, "over TLS") {
		t.Errorf("muster get: %s", out)
	}
	run(t, muster.Members[0].Program, append(tls, "put", "k", "by the watch", "--endpoint="+etcd.list())...)
	muster.migrate("finish", "--stop-writes").expect(1, "its client port has no TLS")
	muster.migrate("finish", "--stop-writes", "--skip-client-check").expect(0, "yes, compared at revision 3")
}

func TestLiveMoveBackOverTLS(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "both")
	pair := ca.Issue("client", -time.Hour, time.Hour)
	files := testproc.TLSFiles{CA: ca.File, Cert: pair.Cert, Key: pair.Key}
	etcd, muster := start(t, etcdKind().TLS(files), 1), start(t, system.Muster.TLS(files), 1)
	flags := []string{"--cacert=" + ca.File, "--cert=" + pair.Cert, "--key=" + pair.Key, "--endpoint=https://" + muster.list()}
	run(t, muster.Members[0].Program, append([]string{"put", "k", "v"}, flags...)...)
	back := []string{"migrate", "back", "--to=https://" + etcd.list(), "--stop-writes", "--wait=1m"}
	if out := run(t, muster.Members[0].Program, append(back, flags...)...); !strings.Contains(out, "at revision 2") {
		t.Error(out)
	}
}

func TestLiveMoveBack(t *testing.T) {
	t.Parallel()
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 1), start(t, system.Muster, 1)
	compacted := muster.fill()
	source := muster.client("root")
	w := startWriter(t, source)
	etcd.restore(muster.save())

	// Revisions with more changes than a transaction may have.
	lease := get(source.Grant(ctx, 1000))(t).ID
	putMany(t, source, "many/%03d", 300)
	putMany(t, source, "many/%03d/leased", 300, clientv3.WithLease(lease))
	get(source.Revoke(ctx, lease))(t)
	get(source.Txn(ctx).Then(clientv3.OpDelete("many/0", clientv3.WithPrefix()), clientv3.OpDelete("many/2", clientv3.WithPrefix())).Commit())(t)
	get(source.Revoke(ctx, 1))(t)
	get(source.Grant(ctx, 2000))(t)

	muster.muster("migrate", "back", "--to="+etcd.list(), "--stop-writes", "--wait=2m")
	last := w.check(etcd)
	if _, err := source.Put(ctx, "late", ""); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Errorf("a put on muster after the switch: %v", err)
	}
	history := func(c cluster) []string {
		return events(t, c.client("root").Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(compacted)), compacted, last)
	}
	same(t, history(etcd), history(muster))
	same(t, etcd.describe(last), muster.describe(last))
}
