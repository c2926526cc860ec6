package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/internal/service/top"
)

func TestTopCountsTheRequestsOfAllMembers(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		c.enableAuth()
		token, web := c.login("root"), c.httpClient(caller{})
		ctx := metadata.AppendToOutgoingContext(t.Context(), "token", token)
		key, value := []byte("a/k"), []byte("1234567")
		all := &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")}

		watch, err := pb.NewWatchClient(c.dial(caller{}, "n3")).Watch(ctx)
		c.must(nil, err)
		c.must(nil, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}}))
		c.must(watch.Recv())
		n2 := pb.NewKVClient(c.dial(caller{}, "n2"))
		c.must(n2.Txn(ctx, &pb.TxnRequest{
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}},
			Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: all}}},
		}))
		c.must(n2.Range(ctx, all))
		stream, err := n2.RangeStream(ctx, all)
		for err == nil {
			_, err = stream.Recv()
		}
		req, _ := http.NewRequest(http.MethodPost, "http://n1:2479/v3/kv/put", strings.NewReader(`{"key":"Yi//"}`))
		req.Header.Set("Authorization", token)
		c.send(web, req)
		time.Sleep(time.Second)

		n1 := &admin.Client{Addr: "n1:2479", User: "root", Password: "root", Do: web.Do}
		r, err := top.Get(ctx, n1, top.Query{Sort: "bytes", Limit: 5})
		c.must(nil, err)
		var got strings.Builder
		seconds := 2 / r.Total.Writes
		for _, rows := range [][]top.Row{r.Prefixes, r.Users, r.Hosts, r.Keys} {
			for _, row := range rows {
				fmt.Fprintf(&got, "%s: %.0f writes, %.0f reads, %.0f bytes, %.0f events\n",
					row.Name, row.Writes*seconds, row.Reads*seconds, row.Bytes*seconds, row.WatchEvents*seconds)
			}
		}
		const want = `a/: 1 writes, 2 reads, 44 bytes, 1 events
b/: 1 writes, 0 reads, 3 bytes, 0 events
root: 2 writes, 2 reads, 47 bytes, 1 events
client: 2 writes, 2 reads, 47 bytes, 1 events
a/k: 1 writes, 0 reads, 20 bytes, 1 events
b/\xff: 1 writes, 0 reads, 3 bytes, 0 events
`
		if got.String() != want {
			t.Errorf("got\n%swant\n%s", &got, want)
		}

		c.stop("n2", "n3")
		time.Sleep(5 * time.Second)
		r, err = top.Get(ctx, n1, top.Query{Sort: "bytes", Limit: 5})
		if err != nil || len(r.Members) != 3 || r.Members[0].Err != "" || r.Members[1].Err != "did not respond" {
			t.Errorf("without a quorum: members %v, error %v", r.Members, err)
		}
	})
}
