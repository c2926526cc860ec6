package migration

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

var (
	seeds      = flag.Uint64("seeds", depth.Pick[uint64](1, 3), "number of seeds for generated transactions")
	leaseCount = flag.Int("leases", 0, "number of leases in TestLargeNumberOfLeases; 0 skips it")
)

// moveBack runs `muster migrate back`, and checks that etcd has the same events as muster.
func moveBack(muster, etcd cluster) {
	t := muster.t
	t.Helper()
	muster.migrate("back", "--to="+etcd.list(), "--stop-writes", "--wait=3m").expect(0, "same data")
	last := get(muster.client("").Get(t.Context(), "k"))(t).Header.Revision
	history := func(c cluster) []string {
		return events(t, c.client("").Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(2)), 1, last)
	}
	same(t, history(etcd), history(muster))
}

func nested(ops ...clientv3.Op) clientv3.Op { return clientv3.OpTxn(nil, ops, nil) }

// generator makes random transactions. Many of them are not legal, and muster refuses those.
type generator struct {
	*rand.Rand
	keys int // number of different keys
}

func (g generator) key() string {
	n := g.IntN(g.keys)
	return fmt.Sprintf("%04d", n) + strings.Repeat("\x00k\xff"[n%3:][:1], []int{0, 0, 1, 30, 900}[n%5])
}

func (g generator) ops(depth int, onlyPuts bool) (ops []clientv3.Op) {
	for range 1 + g.IntN(4) {
		ops = append(ops, g.op(depth, onlyPuts))
	}
	return ops
}

func (g generator) op(depth int, onlyPuts bool) clientv3.Op {
	switch n := g.IntN(12); {
	case depth > 0 && g.IntN(4) > 0:
		exists := []clientv3.Cmp{clientv3.Compare(clientv3.Version(g.key()[:4]), ">", 0)}
		return clientv3.OpTxn(exists, g.ops(0, onlyPuts), g.ops(depth-1, onlyPuts || g.IntN(2) == 0))
	case onlyPuts || n < 5:
		value := strings.Repeat("v", g.IntN(1<<g.IntN(13)))
		return clientv3.OpPut(g.key(), value, clientv3.WithLease(clientv3.LeaseID(g.IntN(3))))
	case n == 5:
		return clientv3.OpPut(g.key(), "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease())
	case n < 8:
		return clientv3.OpDelete(g.key()[:4], clientv3.WithFromKey())
	case n < 10:
		return clientv3.OpDelete(g.key()[:4], clientv3.WithRange(g.key()))
	}
	return clientv3.OpDelete(g.key())
}

// Low limits let small transactions reach them. etcd gets more bytes, because it counts a
// header of its own.
func TestMoveBackRepeatsGeneratedTransactions(t *testing.T) {
	t.Parallel()
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			ctx, g := t.Context(), generator{rand.New(rand.NewPCG(seed, 0)), []int{15, 100, 2000}[seed%3]}
			etcd := start(t, etcdKind().With("--max-txn-ops=16", "--max-request-bytes=8256"), 1)
			muster := start(t, system.Muster.With("--max-txn-ops=16", "--max-request-bytes=8192"), 1)
			client, accepted := muster.client(""), 0
			muster.grant(1, 1000)
			muster.grant(2, 1000)
			for i := range int64(500) {
				if _, err := client.Txn(ctx).Then(g.ops(g.IntN(4), i%100 < 40)...).Commit(); err == nil {
					accepted++
				}
				if g.IntN(100) == 0 { // the ID is used again, with another TTL
					get(client.Revoke(ctx, 1))(t)
					muster.grant(1, 1000+i)
				}
			}
			if accepted < 120 {
				t.Fatalf("only %d transactions were legal", accepted)
			}
			moveBack(muster, etcd)
		})
	}
}

func TestMoveBackRepeatsLargestTransactions(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	client, large := muster.client(""), strings.Repeat("x", 1100_000)
	commit := func(ops ...clientv3.Op) { get(client.Txn(t.Context()).Then(ops...).Commit())(t) }
	tree := func(leaf func(n int) clientv3.Op) (ops []clientv3.Op) {
		for i := range 64 {
			var leaves []clientv3.Op
			for j := range 64 {
				leaves = append(leaves, leaf(64*i+j))
			}
			ops = append(ops, nested(leaves...))
		}
		return ops
	}
	commit(tree(func(n int) clientv3.Op { return clientv3.OpPut(fmt.Sprint("t/", n), "") })...)
	commit(tree(func(n int) clientv3.Op { return clientv3.OpDelete(fmt.Sprint("t/", 2*n)) })...)
	commit(nested(clientv3.OpPut("t/0", "")), nested(clientv3.OpDelete("t/", clientv3.WithRange("t/3"))))
	commit(clientv3.OpDelete("t/", clientv3.WithFromKey()), clientv3.OpPut("t/7", ""))
	muster.put("a="+large, "b="+strings.Repeat("x", 3<<19-32))
	commit(clientv3.OpPut("a", "", clientv3.WithIgnoreValue()), clientv3.OpPut("b", "", clientv3.WithIgnoreValue()))
	muster.put("k1"+large, "k2"+large, "k3"+large)
	commit(clientv3.OpDelete("k", clientv3.WithRange("k3")))
	moveBack(muster, etcd)
}

func TestMoveBackNamesLowerLimitOfEtcd(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind().With("--max-request-bytes=1000"), 1), start(t, system.Muster, 1)
	muster.put("a=" + strings.Repeat("x", 2000))
	muster.migrate("back", "--to="+etcd.list(), "--stop-writes").expect(1, "higher --max-request-bytes", "!new snapshot")
	muster.put("still=writable")
}

// Both sides are changed in the same way but with other content, so all revisions match.
func TestMoveBackFindsDifferences(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(c cluster, n int64){
		"history": func(c cluster, n int64) { c.put(fmt.Sprint("a=", n), "a=same") },
		"users":   func(c cluster, n int64) { get(c.client("").UserAdd(c.t.Context(), "u", fmt.Sprint(n)))(c.t) },
		"another TTL": func(c cluster, n int64) {
			c.grant(1, n)
			get(c.client("").Put(c.t.Context(), "a", "", clientv3.WithLease(1)))(c.t)
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
			change(etcd, 1000)
			change(muster, 2000)
			muster.migrate("back", "--to="+etcd.list(), "--stop-writes").expect(1, "differ", " "+want)
			muster.put("still=writable")
		})
	}
}

func TestMoveBackCopiesReusedLeaseIDs(t *testing.T) {
	t.Parallel()
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 1), start(t, system.Muster, 1)
	muster.fill()
	etcd.restore(muster.save())
	client := muster.client("root")
	get(client.Put(ctx, "old", "", clientv3.WithLease(1)))(t)
	for id := range int64(2) {
		get(client.Revoke(ctx, clientv3.LeaseID(id+1)))(t)
		muster.grant(id+1, 5000)
	}
	last := get(client.Put(ctx, "new", "", clientv3.WithLease(1)))(t).Header.Revision
	muster.migrate("back", "--to="+etcd.list(), "--stop-writes").expect(0)
	same(t, etcd.describe(last), muster.describe(last))
}

// One lease in a hundred has a TTL of 5 seconds and a key. The first endpoint is a follower,
// which renews leases slowly.
func TestLargeNumberOfLeases(t *testing.T) {
	if *leaseCount == 0 {
		t.Skip("needs -leases")
	}
	ctx, etcd, muster := t.Context(), start(t, etcdKind(), 3), start(t, system.Muster, 1)
	client := muster.client("")
	var group sync.WaitGroup
	for range 99 {
		group.Go(func() {
			for range *leaseCount / 100 {
				if _, err := client.Grant(ctx, 3600); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	for i := range *leaseCount / 100 {
		lease := get(client.Grant(ctx, 5))(t).ID
		get(client.KeepAlive(ctx, lease))(t)
		get(client.Put(ctx, fmt.Sprint("data/", i), "", clientv3.WithLease(lease)))(t)
	}
	etcd.restoreStopped(muster.save())
	// A long election timeout keeps the first member from becoming the leader.
	etcd.Members[0].Env = []string{"ETCD_ELECTION_TIMEOUT=30000", "ETCD_INITIAL_ELECTION_TICK_ADVANCE=false"}
	began := time.Now()
	back := muster.migrate("back", "--to="+etcd.list(), "--stop-writes=false", "--quiet-period=20s", "--wait=5m")
	etcd.restart()
	back.expect(0, "same data")
	t.Logf("took %s\n%s", time.Since(began), back.Output())
	etcd.expectKeys(int64(*leaseCount / 100))
}

// etcd has no prefix quotas. They must not block the way back, nor disappear without a word.
func TestMoveBackWarnsOfQuotas(t *testing.T) {
	t.Parallel()
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	muster.put("a=1")
	muster.muster("quota", "set", "a", "--keys=1")
	muster.migrate("back", "--to="+etcd.list(), "--stop-writes").expect(0, "etcd has no prefix quotas", "same data")
}
