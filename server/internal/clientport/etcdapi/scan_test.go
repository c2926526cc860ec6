package etcdapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/top"
)

// timedStore scans for as many slices as the limit of a request says.
type timedStore struct{ Store }

func (timedStore) RangeWithin(ctx context.Context, r *pb.RangeRequest, _ int64) (*pb.RangeResponse, error) {
	for range r.Limit {
		time.Sleep(scanSlice)
		if err := fair.Yield(ctx); err != nil {
			return nil, err
		}
	}
	return &pb.RangeResponse{}, nil
}

func TestLongScansGiveWayToAnotherFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{cfg: Config{Store: timedStore{}}, scans: budget.NewSlots(1)}
		scan := func(ctx context.Context, prefix string, slices int64) (*call, error) {
			r := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte{0}, Limit: slices}
			c := s.newCall(ctx, r)
			_, err := s.rangeWithin(c, r, budget.Small)
			return c, err
		}
		ctx, cancel := context.WithCancel(t.Context())
		var flood sync.WaitGroup
		for range 32 {
			flood.Go(func() {
				if _, err := scan(ctx, "/events/", 1000); !errors.Is(err, context.Canceled) {
					t.Errorf("a long scan has ended with %v", err)
				}
			})
		}
		time.Sleep(10 * time.Millisecond)
		if c, err := scan(t.Context(), "/leases/", 4); err != nil || c.readTime != 4*scanSlice || c.Waited > 6*scanSlice {
			t.Errorf("a short scan has read for %v and waited for %v: %v", c.readTime, c.Waited, err)
		}
		if w := s.WaitingForScans(); w.Heaviest.Prefix != "/events/" || w.Requests != 31 {
			t.Errorf("waiting: %+v", w)
		}
		cancel()
		if flood.Wait(); !s.scans.TryAcquire() || s.scans.TryAcquire() {
			t.Error("the canceled scans have changed the number of slots")
		}
	})
}

// diskStore needs the disk for 50 ms in each range.
type diskStore struct{ Store }

func (diskStore) RangeWithin(context.Context, *pb.RangeRequest, int64) (*pb.RangeResponse, error) {
	time.Sleep(50 * time.Millisecond)
	return &pb.RangeResponse{}, nil
}

func TestScansDoNotWaitForEachOthersDiskReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := &Server{cfg: Config{Store: diskStore{}}, scans: budget.NewProcessors()}, time.Now()
		var clients sync.WaitGroup
		for range 500 {
			clients.Go(func() {
				r := &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}
				if _, err := s.rangeWithin(s.newCall(t.Context(), r), r, budget.Small); err != nil {
					t.Error(err)
				}
			})
		}
		if clients.Wait(); time.Since(began) != 50*time.Millisecond {
			t.Errorf("the ranges took %v", time.Since(began))
		}
	})
}

// fastClient is a [Relay] whose client reads each message at once.
type fastClient struct {
	received func() // is called after each message
	aborted  bool
}

func (c *fastClient) Client() budget.Client       { return budget.Client{Conn: c} }
func (c *fastClient) Abort()                      { c.aborted = true }
func (*fastClient) AfterClose(func()) func() bool { return func() bool { return true } }

func (c *fastClient) Deliver(_ context.Context, m proto.Message, r *budget.Reservation) error {
	r.StartSending()
	r.Sent(proto.Size(m))
	r.Release()
	c.received()
	return nil
}

// streamDuringScans runs a RangeStream of several messages on a member with one processor. After the first message,
// another scan takes that processor for a minute, and meanwhile is called in its own goroutine.
func streamDuringScans(t *testing.T, meanwhile func(*Server)) (aborted bool, _ error) {
	t.Helper()
	client := &fastClient{}
	r := newRig(t, func(c *Config) {
		c.Budget = budget.New(8<<20, slog.New(slog.DiscardHandler))
		c.Relay = func(context.Context) Relay { return client }
	})
	r.api.scans = budget.NewSlots(1)
	client.received = sync.OnceFunc(func() {
		if !r.api.scans.TryAcquire() {
			t.Error("the stream keeps its processor while it sends")
		}
		time.AfterFunc(time.Minute, r.api.scans.Release)
		go meanwhile(r.api)
	})
	conn := r.conn(t)
	for i := range 3 {
		put := &pb.PutRequest{Key: fmt.Append(nil, "k", i), Value: make([]byte, streamedBytes)}
		if _, err := pb.NewKVClient(conn).Put(t.Context(), put); err != nil {
			t.Fatal(err)
		}
	}
	_, err := streamed(t.Context(), conn, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	return client.aborted, err
}

func TestClientIsNotBlamedWhileItsStreamWaitsForAProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		aborted, err := streamDuringScans(t, func(s *Server) {
			held, _ := s.cfg.Budget.Open(budget.Request{}).Reserve(t.Context(), 6<<20) // waits for the stream's memory
			held.Release()
		})
		if aborted || err != nil {
			t.Errorf("connection closed: %t, error: %v", aborted, err)
		}
	})
}

func TestReadingTheKeysOfALeaseNeedsATurnExceptForKeepAlives(t *testing.T) {
	r := newRig(t)
	r.guard(t)
	r.api.scans = budget.NewSlots(0)
	r.tokens.Grant("ann.1", "ann")
	ctx := metadata.AppendToOutgoingContext(testContext(t), "token", "ann.1")
	leases := pb.NewLeaseClient(r.conn(t))
	if _, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 60}); err != nil {
		t.Fatal(err)
	}
	go leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 7, Keys: true})
	// A revocation whose permission is unchecked would keep the lease's owner from renewing it.
	go leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 7})
	for r.api.WaitingForScans().Requests < 2 {
		if wait.Sleep(ctx, time.Millisecond) != nil {
			t.Fatal("the requests don't wait for a turn")
		}
	}
	stream, err := leases.LeaseKeepAlive(ctx)
	if err == nil {
		err = stream.Send(&pb.LeaseKeepAliveRequest{ID: 7})
	}
	if err != nil {
		t.Fatal(err)
	}
	if resp, err := stream.Recv(); resp.GetTTL() != 60 {
		t.Errorf("keep-alive: %v, %v", resp, err)
	}
}

func TestTopCountsTheWaitOfALaggingWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRig(t).api
		s.scans = budget.NewSlots(0)
		time.AfterFunc(time.Second, s.scans.Release)
		ws := &watchStream{Server: s, source: s.cfg.Store.NewWatches(), pollTime: time.Millisecond}
		defer ws.source.Close()
		ws.scan = s.newCall(t.Context(), &pb.WatchCreateRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
		if _, _, err := ws.pollInTurn(); err != nil {
			t.Fatal(err)
		}
		if got := recordedTotal(t, s); got.Waited != time.Second || got.Key != "a/" {
			t.Errorf("recorded %+v", got)
		}
	})
}

func TestTopCountsAScanWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{cfg: Config{Store: timedStore{}}, scans: budget.NewSlots(1), recorder: top.NewRecorder(idleSource{})}
		r := &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0"), Limit: int64(2 * time.Second / scanSlice)}
		var scan sync.WaitGroup
		scan.Go(func() {
			c := s.newCall(t.Context(), r)
			_, _ = s.rangeWithin(c, r, budget.Small)
			c.recordScan()
		})
		time.Sleep(time.Second + recordInterval/2)
		during := recordedTotal(t, s)
		scan.Wait()
		if after := recordedTotal(t, s); during.ReadTime != time.Second || during.Key != "a/" || after.ReadTime != 2*time.Second {
			t.Errorf("recorded %+v during the scan, and %+v after it", during, after)
		}
	})
}

// recorded is a part of what a member reports for `muster top`.
type recorded struct {
	Key              string // of any request
	ReadTime, Waited time.Duration
}

func recordedTotal(t *testing.T, s *Server) recorded {
	t.Helper()
	var activity struct {
		Total  [6]float64
		Usages []struct{ Key []byte }
	}
	text, err := top.Service(nil, s.recorder).Requests[service.TopRequest](t.Context(), 0, []byte("{}"))
	if err != nil || json.Unmarshal(text, &activity) != nil || len(activity.Usages) == 0 {
		t.Fatalf("got %s, %v", text, err)
	}
	return recorded{string(activity.Usages[0].Key), time.Duration(activity.Total[3]), time.Duration(activity.Total[5])}
}
