//go:build deploy && linux

package controlplane

import (
	"cmp"
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

var stageTime = flag.Duration("stage", 5*time.Second, "duration of each measurement of TestCostAndLagOfAFarRegion")

// The test logs its figures, and fails only if a request does. All six members share the machine's processors and
// disk. So the far members slow the near ones down while they keep up, which they would not do on their own machines.
func TestCostAndLagOfAFarRegion(t *testing.T) {
	if !depth.Full() {
		t.Skip("a measurement: TEST_DEEP=1 runs it")
	}
	inRegions(t, func(r *regions) {
		r.startEast()
		r.measure("warming up", map[string]summary{})
		alone := map[string]summary{}
		r.measure("without the far region", alone)
		r.startWest()
		r.measureLag()
		r.measure("with a delayed link", alone)
		r.link.bytesPerSecond.Store(125_000)
		r.measure("with a link of 1 Mbit/s", alone)
		r.link.cut.Store(true)
		r.measure("with a cut link", alone)

		r.link.bytesPerSecond.Store(0)
		r.link.cut.Store(false)
		began := time.Now()
		r.awaitReady(r.west)
		t.Logf("the far region has caught up %v after the link's return", rounded(time.Since(began)))
	})
}

func (r *regions) leader() *testproc.Member {
	st := r.status()
	leader, _ := st.Member(st.Leader)
	return r.members[slices.IndexFunc(r.members, func(m *testproc.Member) bool { return m.Name == leader.Name })]
}

func (r *regions) dial(m *testproc.Member, opts ...grpc.DialOption) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+m.Client, append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	check(r.t, err)
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

func (r *regions) put(kv pb.KVClient, key []byte) (*pb.PutResponse, error) {
	value := make([]byte, 256)
	rand.Read(value)
	return kv.Put(r.t.Context(), &pb.PutRequest{Key: key, Value: value})
}

// measure logs the latency and the rate of requests to the leader, and their ratios to those in base. It adds the
// results that base lacks.
func (r *regions) measure(stage string, base map[string]summary) {
	leader := r.leader()
	kv := pb.NewKVClient(r.dial(leader))
	requests := map[string]func(key []byte) error{
		"writes": func(key []byte) error { return errorOf(r.put(kv, key)) },
		"reads":  func(key []byte) error { return errorOf(kv.Range(r.t.Context(), &pb.RangeRequest{Key: key})) },
	}
	r.t.Logf("%s, in term %d:", stage, r.status().Term)
	for _, kind := range []string{"writes", "reads"} {
		for _, clients := range []int{1, 64} {
			name, cpu := fmt.Sprintf("%s, %d at once", kind, clients), r.cpuTime(leader)
			got := r.load(clients, requests[kind])
			cpu = (r.cpuTime(leader) - cpu) / time.Duration(max(got.count, 1))
			base[name] = cmp.Or(base[name], got)
			r.t.Logf("  %-18s %6.0f/s (%.2fx), median %v (%.2fx), p99 %v, leader's CPU %v each", name,
				float64(got.count)/stageTime.Seconds(), float64(got.count)/float64(base[name].count),
				rounded(got.median), float64(got.median)/float64(base[name].median), rounded(got.p99),
				cpu.Round(time.Microsecond))
		}
	}
	memory := regexp.MustCompile(`Vm(RSS|HWM):.*`).FindAllString(r.procFile(leader, "status"), -1)
	du := exec.Command("du", "-m", "--max-depth=1")
	du.Dir = leader.Dir
	disk, _ := du.Output() // a file may be deleted while du runs
	r.t.Logf("  leader's memory: %v; disk in MiB: %v", strings.Fields(strings.Join(memory, " ")), strings.Fields(string(disk)))
}

// load lets each client repeat the request with its own key for the time of a stage.
func (r *regions) load(clients int, request func(key []byte) error) summary {
	var took durations
	var load sync.WaitGroup
	end := time.Now().Add(*stageTime)
	for i := range clients {
		load.Go(func() {
			for began := time.Now(); began.Before(end); began = time.Now() {
				if err := request(fmt.Append(nil, "key", i)); err != nil {
					r.t.Error(err)
					return
				}
				took.add(time.Since(began))
			}
		})
	}
	load.Wait()
	return took.take()
}

func (r *regions) procFile(m *testproc.Member, name string) string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", m.PID(), name))
	check(r.t, err)
	return string(b)
}

func (r *regions) cpuTime(m *testproc.Member) time.Duration {
	var user, system time.Duration // in ticks of 10 ms
	check(r.t, errorOf(fmt.Sscan(strings.Join(strings.Fields(r.procFile(m, "stat"))[13:15], " "), &user, &system)))
	return (user + system) * 10 * time.Millisecond
}

// measureLag writes 1,000 times a second. It logs the time from the acknowledgement of each write until a watcher in
// the west sees it, and the lag that the leader reports halfway.
func (r *regions) measureLag() {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2**stageTime+eventually.Timeout)
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	key, leader, count := []byte("lag"), r.leader(), 2*int(stageTime.Milliseconds())
	watch, err := pb.NewWatchClient(r.dial(r.west[0], grpc.WithContextDialer(r.dialInWest))).Watch(ctx)
	check(r.t, err)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}
	check(r.t, watch.Send(&pb.WatchRequest{RequestUnion: create}))
	check(r.t, errorOf(watch.Recv()))

	var mu sync.Mutex
	acknowledged, seen := map[int64]time.Time{}, map[int64]time.Time{} // by revision
	kv, began := pb.NewKVClient(r.dial(leader)), time.Now()
	load.Go(func() {
		for i := 0; i < count && ctx.Err() == nil; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Millisecond)))
			load.Go(func() {
				resp, err := r.put(kv, key)
				if err != nil {
					r.t.Error(err)
					cancel()
				}
				mu.Lock()
				defer mu.Unlock()
				acknowledged[resp.GetHeader().GetRevision()] = time.Now()
			})
		}
	})
	load.Go(func() {
		time.Sleep(*stageTime)
		metrics, err := r.get("http://" + leader.Client + "/metrics")
		if err != nil {
			r.t.Error(err)
		}
		r.t.Logf("the leader reports %v", regexp.MustCompile(`(?m)^muster_zone_lag_seconds.*`).FindAllString(metrics, -1))
	})
	for len(seen) < count {
		resp, err := watch.Recv()
		check(r.t, err)
		for _, e := range resp.Events {
			seen[e.Kv.ModRevision] = time.Now()
		}
	}
	load.Wait()
	var lag durations
	for revision, at := range seen {
		lag.add(at.Sub(acknowledged[revision]))
	}
	r.t.Logf("lag at %.0f writes/s, with the link's %v: %v", float64(count)/time.Since(began).Seconds(), roundTrip/2, lag.take())
}
