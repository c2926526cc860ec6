package virtual

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service/top"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// offender is a client on a host of its own. It ignores errors.
type offender struct {
	ctx      context.Context //nolint:containedctx // ends when the client stops
	conn     *grpc.ClientConn
	dial     func() (net.Conn, error)
	web      *http.Client
	watches  pb.Watch_WatchClient
	renewals pb.Lease_LeaseKeepAliveClient
}

func (o *offender) call(method string, req any) {
	_ = o.conn.Invoke(o.ctx, method, req, new(pb.PutResponse))
}

func (o *offender) watch(id, revision int64) {
	create := &pb.WatchCreateRequest{Key: fmt.Append(nil, "/w/", id), WatchId: id, StartRevision: revision}
	_ = o.watches.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	_, _ = o.watches.Recv()
}

func (o *offender) post(path, body string) {
	if resp, err := o.web.Post("http://member"+path, "application/json", strings.NewReader(body)); err == nil {
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
}

const sharedLease = 1 << 40

var offenses = []struct {
	host    string
	times   int64
	measure top.Measure
	want    float64 // for a rate, the number in one step of two seconds
	reason  string
	do      func(o *offender, i int64)
}{
	{"watch-loop", 600, top.Calls, 1202, "client_heavy", func(o *offender, i int64) {
		o.watch(i, 0)
		_ = o.watches.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: i}}})
		_, _ = o.watches.Recv()
	}},
	{"watch-leak", 200, top.Watches, 200, "", func(o *offender, i int64) { o.watch(i, 0) }},
	{"invalid-watch", 50, top.Failures, 50, "", func(o *offender, i int64) { o.watch(i, -1) }},
	{"stream-leak", 100, top.Streams, 102, "", func(o *offender, _ int64) { _, _ = pb.NewWatchClient(o.conn).Watch(o.ctx) }},
	{"renewal-loop", 100, top.Calls, 102, "", func(o *offender, _ int64) {
		_ = o.renewals.Send(&pb.LeaseKeepAliveRequest{ID: sharedLease})
	}},
	{"lease-leak", 100, top.Leases, 100, "", func(o *offender, _ int64) {
		o.call(pb.Lease_LeaseGrant_FullMethodName, &pb.LeaseGrantRequest{TTL: 3})
	}},
	{"connection-leak", 50, top.Connections, 51, "", func(o *offender, _ int64) {
		if conn, err := o.dial(); err == nil {
			context.AfterFunc(o.ctx, func() { conn.Close() })
		}
	}},
	{"status-loop", 100, top.Calls, 102, "", func(o *offender, _ int64) { o.call(pb.Maintenance_Status_FullMethodName, &pb.StatusRequest{}) }},
	{"unknown-method", 50, top.Failures, 50, "", func(o *offender, _ int64) { o.call("/no.Such/Method", &pb.StatusRequest{}) }},
	{"too-large", 24, top.Refusals, 24, "client_refused", func(o *offender, i int64) {
		o.call(pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 20_000+i%2*600_000)})
	}},
	{"history", 20, top.History, 20 * 5001, "", func(o *offender, _ int64) {
		o.call(pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 5000)})
	}},
	{"lock-loop", 20, top.Writes, 20, "", func(o *offender, i int64) {
		o.call(v3lockpb.Lock_Lock_FullMethodName, &v3lockpb.LockRequest{Name: fmt.Append(nil, "lock", i), Lease: sharedLease})
	}},
	{"json-loop", 50, top.Calls, 52, "", func(o *offender, _ int64) { o.post("/v3/kv/range", `{"key":"YQ=="}`) }},
	{"invalid-json", 50, top.Failures, 50, "", func(o *offender, _ int64) { o.post("/v3/kv/range", `{`) }},
}

func TestTopNamesEachKindOfMisbehavingClient(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.Limits.RequestBytes = 10_000 })
		addr, asked, modest := hosts[0].ClientAddr(), hosts[1].Admin(), hosts[2].Conn()
		must(t)(pb.NewLeaseClient(modest).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: sharedLease, TTL: 3600}))
		go func() {
			for wait.Sleep(t.Context(), 500*time.Millisecond) == nil {
				_, _ = pb.NewKVClient(modest).Put(t.Context(), renewal)
			}
		}()
		heaviest := func(at time.Time) []top.Row {
			r, err := top.Get(t.Context(), asked, top.Query{Sort: top.ByLoad, Limit: 10, At: at})
			must(t)(nil, err)
			return r.Hosts
		}
		start := time.Now().Truncate(2 * time.Second).Add(2010 * time.Millisecond)
		timeOf := func(i int) time.Time { return start.Add(time.Duration(i) * 6 * time.Second) }
		for i, offense := range offenses {
			time.Sleep(time.Until(timeOf(i)))
			ctx, stop := context.WithCancel(t.Context())
			dial := c.Net.Node(offense.host).Dial
			o := &offender{ctx: ctx, conn: c.Dial(addr, nil, grpc.WithContextDialer(dial))}
			o.dial = func() (net.Conn, error) { return dial(ctx, addr) }
			o.web = &http.Client{Transport: &http.Transport{
				DialContext: func(context.Context, string, string) (net.Conn, error) { return o.dial() },
			}}
			o.watches, _ = pb.NewWatchClient(o.conn).Watch(ctx)
			o.renewals, _ = pb.NewLeaseClient(o.conn).LeaseKeepAlive(ctx)
			for n := range offense.times {
				offense.do(o, n+1)
			}
			time.Sleep(time.Until(timeOf(i).Add(2500 * time.Millisecond)))
			isMember := func(r top.Row) bool { return r.Name == "in-process" }
			if rows := heaviest(time.Time{}); rows[0].Name != offense.host || slices.ContainsFunc(rows, isMember) {
				t.Errorf("%s: top lists %+v", offense.host, rows)
			}
			why, err := asked.Why(ctx)
			must(t)(nil, err)
			text := fmt.Sprintf("%#v", why.Survey)
			if !strings.Contains(text, offense.reason) || strings.Contains(text, "the client at") != (offense.reason != "") {
				t.Errorf("%s: why says %s", offense.host, text)
			}
			stop()
			o.conn.Close()
			o.web.CloseIdleConnections()
		}

		time.Sleep(3 * time.Minute)
		isOffender := func(r top.Row) bool { return r.Name != servertest.ClientHost && r.Name != "in-process" }
		if rows := heaviest(time.Time{}); slices.ContainsFunc(rows, isOffender) {
			t.Errorf("clients that have stopped are still listed: %+v", rows)
		}
		for i, offense := range offenses {
			row := heaviest(timeOf(i).Add(time.Second))[0]
			got := row.Amounts()[offense.measure]
			if offense.measure < top.Connections {
				got *= 2
			}
			if row.Name != offense.host || got != offense.want {
				t.Errorf("%s: want %v %v, but the history has %+v", offense.host, offense.want, offense.measure, row)
			}
		}
	})
}
