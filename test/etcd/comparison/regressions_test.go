package comparison

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testkit/delay"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// regressions are the scenarios for faults that a release had, and that need clients of their own.
var regressions = []scenario{
	{name: "regression-watches", members: 3, conditions: conditions{slowSyncs: true}, play: watchesOutliveTheLeader, order: allAtOnce},
	{name: "regression-ranges", members: 1, conditions: conditions{slowReads: true}, play: uncachedRanges, order: oneByOne},
	{name: "regression-slow-puts", members: 1, conditions: conditions{smallMemory: true}, play: putsOnOneConnection},
	{name: "regression-burst", members: 1, conditions: conditions{smallMemory: true}, play: burstOfLargePuts, order: oneByOne},
	{name: "regression-lists", members: 1, conditions: conditions{smallMemory: true}, play: burstOfLists, order: oneByOne},
	{name: "regression-stops", members: 3, conditions: conditions{slowSyncs: true}, play: stopsUnderLoad, order: allAtOnce},
	{name: "regression-closed-streams", members: 1, play: closedStreams},
}

// watchesOutliveTheLeader crashes the leader three times, while thirty clients watch with WithRequireLeader. A client
// reopens its stream at another member during the election, and gives the watch up if that member refuses it.
func watchesOutliveTheLeader(r *trial) {
	var clients []*clientv3.Client
	for range 30 {
		clients = append(clients, r.newGoClient())
	}
	r.add("go: ended watches", 0)
	for range 3 {
		ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(r.ctx), 2*system.Patience)
		watches := make([]clientv3.WatchChan, len(clients))
		together(len(clients), func(i int) {
			watches[i] = clients[i].Watch(ctx, "watched", clientv3.WithCreatedNotify())
			<-watches[i]
		})
		leader := r.leader()
		r.scrape()
		leader.Kill()
		r.leader()
		r.put(clients[0], "watched", "")
		for _, w := range watches {
			if resp := <-w; len(resp.Events) == 0 {
				r.add("go: ended watches", 1)
				r.add(fmt.Sprint("go: ended watches: ", resp.Err()), 1)
			}
		}
		cancel()
		r.restart(leader)
	}
	// Chance decides how many streams the leader had. At most, each client reopens its stream after each crash.
	r.allow(extraCalls, 3*len(clients))
	// Either two or three different members crash as the leader. So allow for the streams of one more quiet client.
	r.allow("quiet: ended watches", quietWatches)
	r.allow("quiet: ended waits", quietWaits)
}

// uncachedRanges has 64 clients read ranges that are not in the cache. With reads of 50 ms that overlap, they need about
// a second. With two reads at a time they need 16 seconds, so more than half of the ranges miss the deadline.
func uncachedRanges(r *trial) {
	const (
		clients, each = 64, 10
		deadline      = 7 * time.Second
	)
	// Each range has blocks of its own. The filler pushes the ranges out of the memtables.
	r.disk.Suspended.Store(true)
	c := r.newGoClient()
	r.fill(c, "ranges", clients*each, 32, 1000)
	r.fill(c, "trailer", 400, 1, 100_000)
	r.disk.Suspended.Store(false)
	r.beginCounting()

	var all []*clientv3.Client
	for range clients {
		all = append(all, r.newGoClient())
	}
	ctx, cancel := context.WithTimeout(r.ctx, deadline)
	defer cancel()
	together(clients, func(i int) {
		for j := range each {
			_, err := all[i].Get(ctx, group("ranges", i*each+j), clientv3.WithPrefix(), clientv3.WithLimit(4))
			r.countRequest("go", err)
		}
	})
	if reads := r.disk.Reset().Count; r.cluster.Kind.Name == system.Muster.Name && reads < 2*clients {
		r.t.Errorf("only %d reads were delayed, so the ranges came from memory", reads)
	}
	// On a busy machine, the last range of each client may miss the deadline. The fault makes five times as many fail.
	r.allow("go: failed requests", clients)
	// Each client has at most one call in flight at the deadline, and sends none afterwards.
	r.allow(failedCalls, clients)
}

// putsOnOneConnection has 24 workers send puts of 200 KB over one slow connection. In the order of their arrival, each
// put takes 2.4 seconds.
func putsOnOneConnection(r *trial) {
	const timeout = 8 * time.Second
	// The link has no buffer. Behind a buffer, gRPC would widen its windows until a whole put fits in one.
	link := delay.Delay{BytesPerSecond: 2e6}
	c := r.newGoClient(grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		return link.Limit(conn), nil
	}))
	value := randomValue(200_000)
	var left atomic.Int64
	left.Store(120) // 12 seconds on this link
	together(24, func(i int) {
		for left.Add(-1) >= 0 {
			ctx, cancel := context.WithTimeout(r.ctx, timeout)
			_, err := c.Put(ctx, fmt.Sprint("puts/", i), value)
			cancel()
			r.countRequest("go", err)
		}
	})
}

// burstOfLargePuts sends 32 puts of 1 MB at once, three times. It uses plain gRPC, which retries no write, like all
// libraries except etcd's own.
func burstOfLargePuts(r *trial) {
	conn, err := r.cluster.Members[0].Dial()
	r.must(err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(r.ctx, system.Patience)
	defer cancel()
	value := []byte(randomValue(1_000_000))
	for range 3 {
		together(32, func(i int) {
			_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "burst/", i), Value: value})
			r.countRequest("grpc", err)
		})
	}
}

// burstOfLists sends 3,000 small lists at once. etcd's Go client repeats a refused list almost at once, which shows in
// the number of calls.
func burstOfLists(r *trial) {
	c := r.newGoClient()
	r.fill(c, "lists", 10, 100, 100)
	r.beginCounting()
	ctx, cancel := context.WithTimeout(r.ctx, system.Patience)
	defer cancel()
	together(3000, func(i int) {
		_, err := c.Get(ctx, group("lists", i%10), clientv3.WithPrefix())
		r.countRequest("go", err)
	})
}

// stopsUnderLoad stops and starts each member, while twelve workers write with hardly a pause. etcd's Go client
// repeats a write only if it was never sent. So a stopping member must turn its clients away before it refuses requests.
func stopsUnderLoad(r *trial) {
	ctx, cancel := context.WithCancel(r.ctx)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for i := range 12 {
		c := r.newGoClient()
		writers.Go(func() {
			for ctx.Err() == nil && r.pause(10*time.Millisecond) {
				ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
				_, err := c.Put(ctx, fmt.Sprint("puts/", i), "value")
				cancel()
				r.countRequest("go", err)
			}
		})
	}
	m := r.leader()
	for range r.cluster.Members {
		r.pause(time.Second)
		m = r.after(m)
		r.scrape()
		r.must(m.Stop(system.Patience))
		r.restart(m)
	}
}

// closedStreams ends each kind of stream as clients do: by canceling it, and by closing the connection. A stream that is
// counted as failed raises a false alert, so muster must count none, whatever etcd does.
func closedStreams(r *trial) {
	r.fill(r.admin, "large", 10, 8, 100_000) // so that snapshots and ranges are closed before their end
	r.beginCounting()
	r.forbid(failedCalls)
	for i := range 10 {
		ctx, cancel := context.WithTimeout(r.ctx, system.Patience)
		c := r.newGoClient()
		conn := c.ActiveConnection()
		lease, err := c.Grant(ctx, leaseTTL)
		r.must(err)
		r.must(errorOf(c.KeepAliveOnce(ctx, lease.ID)))
		renewals, err := c.KeepAlive(ctx, lease.ID)
		r.must(err)
		<-renewals
		<-c.Watch(ctx, "watched", clientv3.WithCreatedNotify())

		elections, name := v3electionpb.NewElectionClient(conn), fmt.Append(nil, "/elections/", i)
		r.must(errorOf(elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: int64(lease.ID)})))
		leaders, err := elections.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
		r.must(err)
		r.must(errorOf(leaders.Recv()))

		snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
		r.must(err)
		r.must(errorOf(snapshot.Recv()))
		keys, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("/"), RangeEnd: []byte("0")})
		r.must(err)
		r.must(errorOf(keys.Recv()))
		if i%2 == 0 {
			conn.Close()
		}
		cancel()
		c.Close()
	}
	r.pause(time.Second) // a member counts a stream after its handler has returned
}

// countRequest counts a request, and its failure unless err is nil.
func (r *trial) countRequest(client string, err error) {
	r.activities.mu.Lock()
	defer r.activities.mu.Unlock()
	r.activities.requests++
	if err != nil {
		r.add(client+": failed requests", 1)
		r.add(client+": failed requests: "+simplify(describe(err)), 1)
	}
}

// group returns the prefix of the keys in one group of [trial.fill].
func group(name string, i int) string { return fmt.Sprintf("/%s/%04d/", name, i) }

// fill writes groups of keys with values of the given size. A group must fit in one transaction.
func (r *trial) fill(c *clientv3.Client, name string, groups, keys, size int) {
	for i := range groups {
		var puts []clientv3.Op
		for j := range keys {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(group(name, i), j), randomValue(size)))
		}
		r.retry("keys are written", func(ctx context.Context) error { return errorOf(c.Txn(ctx).Then(puts...).Commit()) })
	}
}

// put repeats a put until it succeeds.
func (r *trial) put(c *clientv3.Client, key, value string) {
	eventually.NoError(r.t, "a put succeeds", func() error {
		ctx, cancel := context.WithTimeout(r.ctx, 2*time.Second)
		defer cancel()
		_, err := c.Put(ctx, key, value)
		return err
	})
}

// randomValue returns a value that can't be compressed.
func randomValue(size int) string {
	b := make([]byte, size)
	rand.Read(b)
	return string(b)
}
