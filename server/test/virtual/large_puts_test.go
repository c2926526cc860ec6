package virtual

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// Sets of members, as indexes into a list that begins with the leader.
var (
	onlyLeader  = []int{0}
	oneFollower = []int{1}
	followers   = []int{1, 2}
	allThree    = []int{0, 1, 2}
)

// largePuts describes a burst of large puts to a cluster with slow disks. The timeout of each put is five seconds.
type largePuts struct {
	members     int
	slow, to    []int // the members with slow disks, and those that get the puts
	conns       int   // to each member
	count, size int
}

// run sends the burst, and returns its outcomes. Meanwhile another client sends small puts to the same members, and
// each of those must succeed within the time smallPut. The first run founds the cluster.
func (l largePuts) run(t *testing.T, c *servertest.Cluster, slowDown func(*servertest.Host), smallPut time.Duration) *outcomes {
	if len(c.Hosts()) == 0 {
		percent := debug.SetGCPercent(50) // the members' disks take more than a gigabyte of the heap
		t.Cleanup(func() { debug.SetGCPercent(percent) })
		c.Log = io.Discard
		c.Found(l.members, nil)
	}
	hosts := append([]*servertest.Host{c.Leader()}, c.Followers()...)
	for _, i := range l.slow {
		slowDown(hosts[i])
	}
	var large, small []pb.KVClient
	for _, i := range l.to {
		for range l.conns {
			large = append(large, pb.NewKVClient(hosts[i].Conn()))
		}
		kv := pb.NewKVClient(c.Dial(hosts[i].ClientAddr(), nil, grpc.WithContextDialer(c.Net.Node("other").Dial)))
		for range 10 { // the member measures the slow cluster
			must(t)(kv.Put(t.Context(), renewal))
		}
		small = append(small, kv)
	}
	put := func(kv pb.KVClient, req *pb.PutRequest, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := kv.Put(ctx, req)
		return err
	}
	o, value := new(outcomes), make([]byte, l.size)
	rand.Read(value) // so that it can't be compressed
	for i := range l.count {
		req := &pb.PutRequest{Key: fmt.Append(nil, "/large/", i), Value: value}
		o.start(func() error { return put(large[i%len(large)], req, 5*time.Second) })
	}
	var smallPuts sync.WaitGroup
	for i := range 50 {
		time.Sleep(100 * time.Millisecond)
		smallPuts.Go(func() {
			began := time.Now()
			if err := put(small[i%len(small)], renewal, time.Minute); err != nil || time.Since(began) > smallPut {
				t.Errorf("small put %d took %v: %v", i, time.Since(began), err)
			}
		})
	}
	smallPuts.Wait()
	o.calls.Wait()
	return o
}

// With one entry for each sync, more than half of these puts would be refused.
func TestSlowDiskCarriesABurstOfLargePuts(t *testing.T) {
	depth.Slow(t)
	cases := map[string]largePuts{
		"to a follower": {3, allThree, oneFollower, 1, 100, 600_000},
		"a slow leader": {3, onlyLeader, oneFollower, 1, 100, 600_000},
	}
	if depth.Full() {
		maps.Copy(cases, map[string]largePuts{
			"one member":            {1, onlyLeader, onlyLeader, 1, 100, 600_000},
			"one member, 100 KB":    {1, onlyLeader, onlyLeader, 10, 600, 100_000},
			"to the leader, 1.4 MB": {3, allThree, onlyLeader, 10, 50, 1_400_000},
			"to all members":        {3, allThree, allThree, 3, 100, 600_000},
			"slow followers":        {3, followers, onlyLeader, 1, 100, 600_000},
		})
	}
	for name, l := range cases {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				for burst := range 2 { // log writes are small again when the second burst begins
					o := l.run(t, c, func(h *servertest.Host) { h.SetSyncDelay(200 * time.Millisecond) }, 2*time.Second)
					if o.count(codes.OK) < l.count {
						t.Errorf("the large puts of burst %d have ended with %v", burst, o.byCode)
					}
				}
			})
		})
	}
}

// A store on a slow disk pauses for several syncs when its memtables are full, and when it writes a snapshot. The
// members must then use the rest of the timeout, although another client keeps the latency target low.
func TestBurstOutlastsAPauseOfTheStore(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		slowDown := func(h *servertest.Host) {
			h.SetSyncDelay(100 * time.Millisecond)
			large := 0
			h.SetCommandHook(func(command []byte) []byte {
				if len(command) >= 600_000 {
					if large++; large == 40 {
						time.Sleep(1750 * time.Millisecond) // after two seconds, a member may send its clients away
					}
				}
				return command
			})
		}
		o := largePuts{3, allThree, oneFollower, 1, 100, 600_000}.run(t, c, slowDown, 4*time.Second)
		if o.count(codes.OK) < 100 {
			t.Errorf("the large puts have ended with %v", o.byCode)
		}
	})
}

// A small put can't overtake the commands that were admitted, so the members must admit no more than the log carries.
// The duration of a sync is random, so with slowSyncs 85 to 200 of 300 large puts succeed. If the leader wrote only one
// Raft entry per sync, fewer than 40 would succeed.
func TestOverloadOfASlowDiskSparesSmallPuts(t *testing.T) {
	depth.Slow(t)
	slowSyncs := func(h *servertest.Host) { h.SetSyncDelay(400 * time.Millisecond) }
	lowBandwidth := func(h *servertest.Host) { h.SetLogBandwidth(10e6) }
	count := depth.Pick(300, 1000)
	for name, tt := range map[string]struct {
		largePuts
		slowDown func(*servertest.Host)
		smallPut time.Duration
		leastOK  int
	}{
		"to a follower":   {largePuts{3, allThree, oneFollower, 1, count, 600_000}, slowSyncs, 2500 * time.Millisecond, 50},
		"to all members":  {largePuts{3, allThree, allThree, 1, count, 600_000}, slowSyncs, 4 * time.Second, 50},
		"a low bandwidth": {largePuts{3, allThree, allThree, 1, 100, 1_400_000}, lowBandwidth, 3 * time.Second, 20},
	} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				o := tt.run(t, c, tt.slowDown, tt.smallPut)
				ok, refused := o.count(codes.OK), o.count(codes.ResourceExhausted)
				if ok < tt.leastOK || ok+refused < tt.count/2 {
					t.Errorf("the large puts have ended with %v", o.byCode)
				}
			})
		})
	}
}

// A log write that takes longer than an election timeout makes a member look stalled. An earlier burst has shown that
// the disk was fast, which must not count any more.
func TestLowBandwidthFailsNoReads(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		puts := largePuts{3, allThree, oneFollower, 1, 80, 600_000}
		puts.run(t, c, func(h *servertest.Host) { h.SetSyncDelay(20 * time.Millisecond) }, time.Second)
		reads, slowed := new(outcomes), false
		slowDown := func(h *servertest.Host) {
			if h.SetLogBandwidth(2e6); slowed {
				return
			}
			slowed = true
			for i := range 80 {
				kv := pb.NewKVClient(c.Hosts()[i%3].Conn())
				reads.start(func() error {
					time.Sleep(time.Duration(i) * 100 * time.Millisecond)
					_, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("a")})
					return err
				})
			}
		}
		puts.run(t, c, slowDown, 5*time.Second)
		if reads.calls.Wait(); reads.count(codes.OK) < 80 {
			t.Errorf("the reads have ended with %v", reads.byCode)
		}
	})
}
