package etcdapi

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/statemachine"
)

// applyPuts commits n puts of the key "k" with one call of Apply.
func (r *rig) applyPuts(t testing.TB, n, valueBytes int) {
	t.Helper()
	command, err := kv.Encode(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, valueBytes)})
	if err != nil {
		t.Fatal(err)
	}
	r.node.mu.Lock()
	defer r.node.mu.Unlock()
	entries := make([]statemachine.Entry, n)
	for i := range entries {
		r.node.index++
		entries[i] = statemachine.Entry{Index: r.node.index, Command: command}
	}
	if _, err := r.node.store.Apply(r.node.index, entries); err != nil {
		t.Fatal(err)
	}
}

// Some client libraries take a response for one revision, and read that revision from the header.
func TestWatchThatKeepsUpGetsOneResponseForEachRevision(t *testing.T) {
	for name, c := range map[string]struct{ watches, puts, valueBytes int }{
		"a few puts":                          {1, 4, 10},
		"more puts than etcd would queue":     {1, 3000, 10},
		"many watches":                        {200, 4, 10},
		"small values in a large batch":       {4, 60, 2 << 10},
		"large values":                        {4, 8, 100 << 10},
		"more than the hub keeps in memory":   {1, 200, 100 << 10},
		"one large value for several watches": {4, 1, 100 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				w := r.rawWatch(t, testContext(t))
				next := map[int64]int64{}
				for i := range c.watches {
					next[w.create(&pb.WatchCreateRequest{Key: []byte("k"), PrevKv: i == 3}).WatchId] = 2
				}
				for range 2 {
					r.applyPuts(t, c.puts, c.valueBytes)
					for range c.watches * c.puts {
						resp := w.next()
						want := next[resp.WatchId]
						if len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != want || resp.Header.Revision != want || resp.Fragment {
							t.Fatalf("got %.200s\nwant only revision %d", describe(resp), want)
						}
						next[resp.WatchId]++
					}
					time.Sleep(2 * burstTime) // idle time is no lag
				}
			})
		})
	}
}

// A client that needs time for each response would never catch up without combined responses.
func TestWatchThatLagsGetsCombinedResponses(t *testing.T) {
	for _, puts := range []int{100, 3000} {
		t.Run(fmt.Sprint(puts, " puts"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				s, err := pb.NewWatchClient(r.conn(t, grpc.WithStaticStreamWindowSize(64<<10))).Watch(testContext(t))
				if err != nil {
					t.Fatal(err)
				}
				w := rawWatch{t, s}
				w.create(&pb.WatchCreateRequest{Key: []byte("k")})
				for range puts {
					r.applyPuts(t, 1, 3<<10)
					time.Sleep(10 * time.Millisecond)
				}
				responses, next := 0, int64(2)
				for ; next < int64(2+puts); responses++ {
					for _, e := range w.next().Events {
						if e.Kv.ModRevision != next {
							t.Fatalf("got revision %d, want %d", e.Kv.ModRevision, next)
						}
						next++
					}
				}
				if puts <= queuedResponses && responses != puts || responses > max(queuedResponses, puts/10) {
					t.Errorf("%d revisions came in %d responses", puts, responses)
				}
				r.applyPuts(t, 2, 0) // the watch has caught up
				w.expect(fmt.Sprintf("watch 0 header %d; PUT k=@%[1]d", next))
				w.expect(fmt.Sprintf("watch 0 header %d; PUT k=@%[1]d", next+1))
			})
		})
	}
}
