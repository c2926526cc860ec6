package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/kv/keyrange"
)

// TestMetadataIsBounded: without a limit of ours, gRPC accepts 16 MiB of metadata per
// request.
func TestMetadataIsBounded(t *testing.T) {
	r := newRig(t)
	put := func(kb int) error {
		ctx := metadata.AppendToOutgoingContext(testContext(t), "note", strings.Repeat("x", kb<<10))
		_, err := pb.NewKVClient(r.conn(t)).Put(ctx, &pb.PutRequest{Key: []byte("k")})
		return err
	}
	if err := put(64); err != nil {
		t.Errorf("a little: %v", err)
	}
	if err := put(2 << 10); err == nil {
		t.Error("2 MiB are taken")
	}
}

func TestPageStatesTheLimits(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	for row, limit := range map[string]int{
		"elements of a request": minMaxElements, "levels of nesting": elements.MaxDepth, "elements of a body": elements.MaxInBody,
		"repeated visits": maxRevisits, "peer URLs": elements.MaxPeerURLs, "watches of": DefaultMaxWatches, "streams of": DefaultMaxStreams,
	} {
		_, line, _ := strings.Cut(string(page), "\n| "+row)
		if line, _, _ = strings.Cut(line, "\n"); !strings.Contains(strings.ReplaceAll(line, ",", ""), fmt.Sprint(" ", limit)) {
			t.Errorf("the row %q doesn't state %d: %s", row, limit, line)
		}
	}
}

func nested(t *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t}}
}

func ranged(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// fullTxn returns a transaction whose three lists have width entries each.
func fullTxn(width int, op *pb.RequestOp) *pb.TxnRequest {
	ops := slices.Repeat([]*pb.RequestOp{op}, width)
	return &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{{Key: []byte("k")}}, width), Success: ops, Failure: ops}
}

func TestElementsFollowEtcdsLimits(t *testing.T) {
	get := ranged(&pb.RangeRequest{Key: []byte("k")})
	threeLevels := fullTxn(25, nested(fullTxn(20, nested(fullTxn(10, get)))))
	for name, c := range map[string]struct {
		ops, bytes int
		txn        *pb.TxnRequest
		refusal    string
	}{
		"two levels":            {txn: fullTxn(64, nested(fullTxn(64, get)))},
		"three levels":          {txn: threeLevels, refusal: "more than 32768 elements"},
		"more bytes":            {bytes: 4 << 20, txn: threeLevels},
		"a long list":           {txn: fullTxn(20_000, get), refusal: rpctypes.ErrTooManyOps.Error()},
		"a long list, more ops": {ops: 20_000, txn: fullTxn(20_000, get)},
	} {
		r := newRig(t, func(cfg *Config) { cfg.MaxTxnOps, cfg.MaxRequestBytes = c.ops, c.bytes })
		_, err := pb.NewKVClient(r.conn(t)).Txn(testContext(t), c.txn)
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: got %v, want %q", name, err, c.refusal)
		}
	}
}

func TestOverlappingRangesNeverReachTheLog(t *testing.T) {
	r := newRig(t)
	client := pb.NewKVClient(r.conn(t))
	txn := func(n int, op func(key []byte) *pb.RequestOp) *pb.TxnRequest {
		all := &pb.TxnRequest{}
		for i := range n {
			group := &pb.TxnRequest{}
			for j := range 64 {
				group.Success = append(group.Success, op(fmt.Appendf(nil, "k%02d%02d", i, j)))
			}
			all.Success = append(all.Success, nested(group))
		}
		return all
	}
	put := func(key []byte) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
	}
	count := func(end func(key []byte) []byte, rev int64) func([]byte) *pb.RequestOp {
		return func(key []byte) *pb.RequestOp {
			return ranged(&pb.RangeRequest{Key: key, RangeEnd: end(key), CountOnly: true, Revision: rev})
		}
	}
	toEnd := func([]byte) []byte { return []byte{0} }
	for _, c := range []struct {
		name    string
		txn     *pb.TxnRequest
		refused bool
	}{
		{"its own puts", &pb.TxnRequest{Success: []*pb.RequestOp{nested(txn(60, put)), nested(txn(60, count(toEnd, 0)))}}, true},
		{"only puts", txn(60, put), false},
		{"stored keys", txn(60, count(toEnd, 0)), true},
		{"separate ranges", txn(60, count(keyrange.After, 0)), false},
		{"a past revision without keys", txn(60, count(toEnd, 1)), true},
		{"few ranges", txn(2, count(toEnd, 0)), false},
	} {
		before := r.node.proposals
		_, err := client.Txn(testContext(t), c.txn)
		proposed := r.node.proposals > before
		if (status.Code(err) == codes.ResourceExhausted) != c.refused || proposed == c.refused {
			t.Errorf("%s: proposed: %v; %v", c.name, proposed, err)
		}
	}
}

func TestEarlierPutsAreSummedExactly(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	key := func() []byte { return fmt.Append(nil, random.IntN(40)) }
	for range 100 {
		var earlier earlierPuts
		for range random.IntN(30) {
			p := &pb.PutRequest{Key: key(), Value: make([]byte, random.IntN(10))}
			earlier.ops = append(earlier.ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: p}})
		}
		for i, op := range earlier.ops {
			earlier.add(op.GetRequestPut())
			r, want := &pb.RangeRequest{Key: key(), RangeEnd: [][]byte{nil, {0}, key()}[random.IntN(3)]}, 0
			for _, op := range earlier.ops[:i+1] {
				if p := op.GetRequestPut(); keyrange.Of(r.Key, r.RangeEnd).Contains(p.Key) {
					want += keyrange.KeyBytes + len(p.Key) + len(p.Value)
				}
			}
			if got := earlier.bytesFor(r); got != int64(want) {
				t.Fatalf("%v after %v: %d bytes, want %d", r, earlier.ops[:i+1], got, want)
			}
		}
	}
}

func TestWatchesAndStreamsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(c *Config) { c.MaxWatches, c.MaxStreams = 3, 2 })
		client := pb.NewWatchClient(r.conn(t))
		open := func() (pb.Watch_WatchClient, func()) {
			ctx, cancel := context.WithCancel(testContext(t))
			stream, err := client.Watch(ctx)
			if err != nil {
				t.Fatal(err)
			}
			return stream, cancel
		}
		watch := func(stream pb.Watch_WatchClient, keyBytes int, refusal string) {
			t.Helper()
			create := &pb.WatchCreateRequest{Key: make([]byte, keyBytes)}
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			resp, err := stream.Recv()
			if resp.GetCanceled() {
				err = errors.New(resp.CancelReason)
			}
			if (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
				t.Errorf("got %v, want %q", err, refusal)
			}
		}
		first, endFirst := open()
		watch(first, watchKeyBytes, "") // counts twice
		second, _ := open()
		watch(second, 1, "")
		watch(second, 1, "too many watches")
		third, _ := open()
		watch(third, 1, "too many streams")

		_ = second.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}})
		if resp, err := second.Recv(); !resp.GetCanceled() {
			t.Fatalf("cancel: %v, %v", resp, err)
		}
		watch(second, 1, "")
		endFirst()
		synctest.Wait()
		fourth, _ := open()
		watch(fourth, watchKeyBytes, "")
		watch(fourth, 1, "too many watches")
	})
}
