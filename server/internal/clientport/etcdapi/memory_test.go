package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

const memoryKeys, memoryValue = 8, 100 << 10

// newMemoryRig returns a rig with large values under "k", a small one at "small", and a
// budget that is full until free is called.
func newMemoryRig(t *testing.T) (r *rig, c *clientv3.Client, free func()) {
	t.Helper()
	r = newRig(t, func(c *Config) { c.Budget = budget.New(4<<20, slog.New(slog.DiscardHandler)) })
	c = r.client(t)
	put := func(key string, size int) {
		if _, err := c.Put(t.Context(), key, string(make([]byte, size))); err != nil {
			t.Fatal(err)
		}
	}
	put("small", 10)
	for i := range memoryKeys {
		put(fmt.Sprint("k", i), memoryValue)
	}
	var held []*budget.Reservation
	for _, kind := range []budget.Kind{budget.Unary, budget.Watch, budget.Bulk} {
		for range 32 {
			held = append(held, r.api.cfg.Budget.Open(budget.Request{Kind: kind}).Charge(100<<10))
		}
	}
	return r, c, func() {
		for _, h := range held {
			h.Release()
		}
	}
}

// streamed returns the number of keys that a RangeStream returns.
func streamed(ctx context.Context, conn *grpc.ClientConn, r *pb.RangeRequest) (n int, err error) {
	s, err := pb.NewKVClient(conn).RangeStream(ctx, r)
	for err == nil {
		var part *pb.RangeStreamResponse
		part, err = s.Recv()
		n += len(part.GetRangeResponse().GetKvs())
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// keyRequests are requests that return all keys with a prefix, or the one key. They return the
// number of keys.
var keyRequests = map[string]func(ctx context.Context, c *clientv3.Client, prefix string) (int, error){
	"range": func(ctx context.Context, c *clientv3.Client, prefix string) (int, error) {
		r, err := c.Get(ctx, prefix, clientv3.WithPrefix())
		return len((*pb.RangeResponse)(r).GetKvs()), err
	},
	"read-only transaction": func(ctx context.Context, c *clientv3.Client, prefix string) (int, error) {
		return lastRange(c.Txn(ctx).Then(clientv3.OpGet(prefix, clientv3.WithPrefix())).Commit())
	},
	"writing transaction": func(ctx context.Context, c *clientv3.Client, prefix string) (int, error) {
		never := clientv3.Compare(clientv3.Version("none"), ">", 0)
		return lastRange(c.Txn(ctx).If(never).Else(clientv3.OpPut("x", ""), clientv3.OpGet(prefix, clientv3.WithPrefix())).Commit())
	},
	"delete": func(ctx context.Context, c *clientv3.Client, prefix string) (int, error) {
		r, err := c.Delete(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
		return len((*pb.DeleteRangeResponse)(r).GetPrevKvs()), err
	},
	"stream": func(ctx context.Context, c *clientv3.Client, prefix string) (int, error) {
		return streamed(ctx, c.ActiveConnection(), &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "z")})
	},
	"sorted stream": func(ctx context.Context, c *clientv3.Client, prefix string) (int, error) {
		r := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "z"), SortOrder: pb.RangeRequest_DESCEND}
		return streamed(ctx, c.ActiveConnection(), r)
	},
	"watch": func(ctx context.Context, c *clientv3.Client, prefix string) (n int, err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		s, err := watchFromStart(ctx, c, prefix)
		for err == nil && n < map[string]int{"k": memoryKeys, "small": 1}[prefix] {
			var r *pb.WatchResponse
			r, err = s.Recv()
			n += len(r.GetEvents())
		}
		return n, err
	},
}

// watchFromStart opens a stream with a watch of each prefix. etcd's own watcher would keep the
// clock of a synctest bubble from advancing.
func watchFromStart(ctx context.Context, c *clientv3.Client, prefixes ...string) (pb.Watch_WatchClient, error) {
	s, err := pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)
	for i := 0; i < len(prefixes) && err == nil; i++ {
		create := &pb.WatchCreateRequest{Key: []byte(prefixes[i]), RangeEnd: []byte(prefixes[i] + "z"), StartRevision: 1, PrevKv: true}
		err = s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	}
	return s, err
}

func lastRange(r *clientv3.TxnResponse, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	return len(r.Responses[len(r.Responses)-1].GetResponseRange().GetKvs()), nil
}

func TestOnlyLargeResponsesWaitForMemory(t *testing.T) {
	for name, request := range keyRequests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, c, free := newMemoryRig(t)
				check := func(waiting int) {
					t.Helper()
					synctest.Wait()
					if st := r.api.cfg.Budget.Stats(); st.Requests != waiting {
						t.Fatalf("%+v, want %d waiting requests", st, waiting)
					}
				}
				short, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := request(short, c, "k"); err == nil {
					t.Fatal("a large response was sent without memory")
				}
				check(0)

				done := make(chan struct{})
				go func() {
					defer close(done)
					long, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
					defer cancel()
					if n, err := request(long, c, "k"); n != memoryKeys || err != nil {
						t.Errorf("the large request: %d keys, %v", n, err)
					}
				}()
				time.Sleep(time.Minute) // longer than the request timeout
				check(1)
				if n, err := request(testContext(t), c, "small"); n != 1 || err != nil {
					t.Errorf("the small request: %d keys, %v", n, err)
				}
				free()
				<-done
				check(0)
				if used := r.api.cfg.Budget.Stats().Used; used != 0 {
					t.Errorf("%d bytes stay reserved", used)
				}
			})
		})
	}
}

// TestListsAreComplete: they fit into the memory that is guessed for them, or don't.
func TestListsAreComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, free := newMemoryRig(t)
		free()
		const keys = 200
		for i := range keys {
			if _, err := c.Put(t.Context(), fmt.Sprintf("p%0999d", i), ""); err != nil {
				t.Fatal(err)
			}
		}
		for i, limit := range slices.Repeat([]int64{0, 1, 40, 150, 10_000}, 2) {
			list := &pb.RangeRequest{Key: []byte("p"), RangeEnd: []byte("q"), Limit: limit, KeysOnly: i%2 == 0}
			resp, err := pb.NewKVClient(c.ActiveConnection()).Range(t.Context(), list)
			if err != nil || int64(len(resp.Kvs)) != min(cmp.Or(limit, keys), keys) {
				t.Fatalf("limit %d: %d keys, %v", limit, len(resp.GetKvs()), err)
			}
			if synctest.Wait(); r.api.cfg.Budget.Stats().Used != 0 {
				t.Errorf("limit %d: memory stays reserved", limit)
			}
		}
	})
}

// scanCounter counts the reads of ranges and of the keys of leases, including those that only measure a response.
type scanCounter struct {
	Store
	scans atomic.Int64
}

func (s *scanCounter) RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	s.scans.Add(1)
	return s.Store.RangeWithin(ctx, r, maxBytes)
}

func (s *scanCounter) EachLeaseKey(ctx context.Context, id int64, visit func([]byte) error) error {
	s.scans.Add(1)
	return s.Store.EachLeaseKey(ctx, id, visit)
}

func TestKeysOfALeaseAreReadOnceIfThereIsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store scanCounter
		r := newRig(t, func(c *Config) {
			store.Store, c.Store, c.Budget = c.Store, &store, budget.New(16<<20, slog.New(slog.DiscardHandler))
		})
		c, memory := r.client(t), r.api.cfg.Budget
		lease, err := c.Grant(t.Context(), 60)
		if err != nil {
			t.Fatal(err)
		}
		var want [][]byte
		for i := range 50 {
			want = append(want, fmt.Appendf(nil, "%02d%s", i, strings.Repeat("k", 100*i)))
			if _, err := c.Put(t.Context(), string(want[i]), "", clientv3.WithLease(lease.ID)); err != nil {
				t.Fatal(err)
			}
		}
		list := func(wantScans int64) {
			t.Helper()
			store.scans.Store(0)
			resp, err := c.TimeToLive(t.Context(), lease.ID, clientv3.WithAttachedKeys())
			if err != nil || !slices.EqualFunc(resp.Keys, want, slices.Equal) || store.scans.Load() != wantScans {
				t.Errorf("%d scans, want %d and all keys; error: %v", store.scans.Load(), wantScans, err)
			}
			if synctest.Wait(); memory.Stats().Used != 0 {
				t.Errorf("%d bytes stay reserved", memory.Stats().Used)
			}
		}
		list(1)

		for range 200 {
			time.AfterFunc(time.Second, memory.Open(budget.Request{}).Charge(100<<10).Release)
		}
		time.AfterFunc(time.Second, memory.Open(budget.Request{}).Charge(memory.Limit()).Release)
		began := time.Now()
		if list(2); time.Since(began) < time.Second {
			t.Error("the call has not waited for memory")
		}

		memory.MaxResponse = 100 << 10
		if _, err := c.TimeToLive(t.Context(), lease.ID, clientv3.WithAttachedKeys()); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("above the maximum: got %v, want a refusal", err)
		}
	})
}

func TestListThatExceedsTheGuessIsReadTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store scanCounter
		r := newRig(t, func(c *Config) {
			store.Store, c.Store, c.Budget = c.Store, &store, budget.New(4<<20, slog.New(slog.DiscardHandler))
		})
		c := r.client(t)
		const keys = 10
		for i := range keys {
			if _, err := c.Put(t.Context(), fmt.Sprint("p", i, strings.Repeat("k", 100_000)), ""); err != nil {
				t.Fatal(err)
			}
		}
		resp, err := c.Get(t.Context(), "p", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil || len(resp.Kvs) != keys || store.scans.Load() != 2 {
			t.Errorf("%d scans, want 2; error: %v", store.scans.Load(), err)
		}
	})
}

// TestUnreadWritesFillTheBudget: the responses of writes that were not measured count too.
func TestUnreadWritesFillTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, free := newMemoryRig(t)
		free()
		conn := r.conn(t, grpc.WithStaticStreamWindowSize(64<<10))
		put := &pb.PutRequest{Key: []byte("k0"), Value: make([]byte, 3*memoryValue), PrevKv: true}
		for range 40 {
			s, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, pb.KV_Put_FullMethodName)
			if err != nil || s.SendMsg(put) != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if st := r.api.cfg.Budget.Stats(); st.Requests == 0 || st.Used > st.Limit {
			t.Errorf("got %+v", st)
		}
		r.api.EndStreams() // no write may reach the store while it is closed
		synctest.Wait()
	})
}

func TestStoppingRefusesRequestsThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, _ := newMemoryRig(t)
		time.AfterFunc(time.Second, r.api.EndStreams)
		_, err := pb.NewKVClient(r.conn(t)).Put(t.Context(), &pb.PutRequest{Key: []byte("k0"), PrevKv: true})
		if !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("got %v", err)
		}
	})
}

// TestSmallEventsGoOnWithoutMemory: a watch that lags gets small batches, also while other
// watches of its stream wait for memory.
func TestSmallEventsGoOnWithoutMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, free := newMemoryRig(t)
		const puts = 200
		for i := range puts {
			if _, err := c.Put(t.Context(), fmt.Sprint("w", i%7), string(make([]byte, 2000))); err != nil {
				t.Fatal(err)
			}
		}
		s, err := watchFromStart(testContext(t), c, "k", "k", "w")
		if err != nil {
			t.Fatal(err)
		}
		n := 0
		receive := func(total, maxBytes int) {
			t.Helper()
			for n < total {
				r, err := s.Recv()
				if err != nil || proto.Size(r) > maxBytes {
					t.Fatalf("a response of %d bytes after %d events: %v", proto.Size(r), n, err)
				}
				n += len(r.Events)
			}
		}
		receive(puts/4, budget.Small)
		synctest.Wait() // the stream is blocked now, because it is not read
		free()
		time.Sleep(2 * grantTimeout)
		if used := r.api.cfg.Budget.Stats().Used; used != 0 {
			t.Errorf("%d bytes are kept for a stream that can't use them", used)
		}
		receive(puts+2*memoryKeys, 2<<20)
	})
}

func TestEstimateCountsTheLargerBranchAndEarlierPuts(t *testing.T) {
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: make([]byte, 999)}}}
	}
	get := func(key, end string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
	}
	nest := func(ops ...*pb.RequestOp) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: ops}}}
	}
	type ops = []*pb.RequestOp
	for i, c := range []struct {
		success, failure ops
		want             int64
	}{
		{ops{put("a"), nest(put("b"))}, nil, 0},
		{ops{put("a")}, ops{get("a", "")}, 1},
		{ops{get("a", ""), put("a")}, ops{get("a", ""), get("b", "")}, 2},
		{ops{put("b"), get("a", ""), get("a", "b"), get("c", "\x00")}, nil, 3},
		{ops{put("b"), get("b", ""), get("a", "c"), nest(get("a", "\x00"))}, nil, 3003 + 3*int64(keyrange.KeyBytes)},
		{ops{nest(put("b")), get("b", "")}, nil, 1001 + int64(keyrange.KeyBytes)},
	} {
		txn := &pb.TxnRequest{Success: c.success, Failure: c.failure}
		e := estimate{limit: math.MaxInt64, measure: func(*pb.RangeRequest) int64 { return 1 }}
		if got := e.txn(txn); got != c.want || returnsValues(txn) != (c.want > 0) {
			t.Errorf("case %d: %d bytes, want %d; returnsValues: %v", i, got, c.want, returnsValues(txn))
		}
	}
}

func TestPrefixIsTheSameForAllPages(t *testing.T) {
	for _, c := range [][3]string{
		{"/pods/", "/pods0", "/pods/"}, {"/pods/b\x00", "/pods0", "/pods/"}, {"/key", "", "/key"},
		{"/a1", "/a7", "/a"}, {"\x00", "\x00", "\x00"}, {"a", "\x00", ""},
	} {
		if got := prefixOf([]byte(c[0]), []byte(c[1])); !bytes.Equal(got, []byte(c[2])) {
			t.Errorf("%q: got %q", c, got)
		}
	}
}

// A response that the member's memory can't hold would end the process.
func TestTooLargeResponseIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c, free := newMemoryRig(t)
		free()
		const keys = 32 // more than one part of a stream
		r.api.cfg.Budget.MaxResponse = keys * memoryValue
		for i := memoryKeys; i < keys; i++ {
			if _, err := c.Put(t.Context(), fmt.Sprint("k", i), string(make([]byte, memoryValue))); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"range", "read-only transaction", "writing transaction", "delete", "sorted stream"} {
			if _, err := keyRequests[name](t.Context(), c, "k"); status.Code(err) != codes.ResourceExhausted {
				t.Errorf("%s: got %v, want a refusal", name, err)
			}
		}
		if n, err := keyRequests["stream"](t.Context(), c, "k"); n != keys || err != nil {
			t.Errorf("a stream in the order of keys returned %d keys and %v", n, err)
		}
		if page, err := c.Get(t.Context(), "k", clientv3.WithPrefix(), clientv3.WithLimit(keys-1)); err != nil || !page.More {
			t.Errorf("a page just below the maximum: %v", err)
		}
		r.api.cfg.Budget.MaxResponse = budget.Small
		if guess := r.api.guessBytes(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), KeysOnly: true}); guess > budget.Small {
			t.Errorf("a list would be read in %d bytes of spare memory, which is above the maximum", guess)
		}
	})
}
