package process

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// smallMember is a member with the settings that a container of 512 MiB gives it.
type smallMember struct {
	*member
	conn *grpc.ClientConn
	kv   pb.KVClient
}

// startSmall starts a smallMember. At the end of the test, the member must still run, and must never have used
// more than 512 MiB.
func startSmall(t *testing.T, flags ...string) smallMember {
	t.Helper()
	depth.NoRace(t)
	m := newMember(t, "n1", "--single", "--cache-bytes=64MiB", "--response-memory-bytes=128MiB", "--max-response-bytes=256MiB",
		"--max-watches=131072", "--max-streams=4096")
	m.Flags = append(m.Flags, "--election-timeout=10s") // this lengthens the timeout of requests, for a busy machine
	m.Env = []string{"GOMEMLIMIT=384MiB"}
	m.start(flags...)
	ready(t, m)
	conn, err := m.Dial()
	if err != nil {
		t.Fatal(err)
	}
	s := smallMember{m, conn, pb.NewKVClient(conn)}
	t.Cleanup(func() {
		defer conn.Close()
		if err := m.Alive(); err != nil {
			t.Error(err)
		}
		if peak := s.peakMiB(); peak > 512 {
			t.Errorf("the member has used %d MiB", peak)
		}
	})
	return s
}

// peakMiB returns the highest resident memory of the process so far, or 0 on another system than Linux.
func (m smallMember) peakMiB() int {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.PID()))
	found := regexp.MustCompile(`VmHWM:\s*(\d+) kB`).FindSubmatch(status)
	if found == nil {
		return 0
	}
	kb, _ := strconv.Atoi(string(found[1]))
	return kb >> 10
}

// expect checks that request fails with the given text, or succeeds if that is empty.
func (m smallMember) expect(what, refusal string, request func(context.Context) error) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	began := time.Now()
	err := request(ctx)
	m.t.Logf("%s: %v, peak %d MiB: %.200v", what, time.Since(began).Round(time.Millisecond), m.peakMiB(), fmt.Sprint(err))
	if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
		m.t.Errorf("%s: got %.300v, want %q", what, fmt.Sprint(err), refusal)
	}
}

func (m smallMember) txn(t *pb.TxnRequest, options ...grpc.CallOption) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := m.kv.Txn(ctx, t, append(options, grpc.MaxCallRecvMsgSize(1<<30))...)
		return err
	}
}

// post sends a body over HTTP. A response that reports an error becomes the error.
//
// post doesn't use an http.Client, because the member may respond and close the connection before it has read the whole
// body. An http.Client would then sometimes return a write error instead of the response.
func (m smallMember) post(path, body string) func(context.Context) error {
	return func(ctx context.Context) error {
		req, _ := http.NewRequestWithContext(ctx, http.MethodPost, m.ClientURL()+path, strings.NewReader(body))
		conn, err := net.Dial("tcp", m.Client)
		if err != nil {
			return err
		}
		var writing sync.WaitGroup
		defer writing.Wait()
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		writing.Go(func() { _ = req.Write(conn) })
		resp, err := http.ReadResponse(bufio.NewReader(conn), req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if resp.StatusCode != http.StatusOK || strings.HasPrefix(string(text), `{"error"`) {
			return fmt.Errorf("%s: %s", resp.Status, text)
		}
		return err
	}
}

// socket sends one message over a WebSocket, and returns the first response or the cause of the closing as an error.
func (m smallMember) socket(path, message string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, _, err := websocket.Dial(ctx, "ws://"+m.Client+path, nil) //nolint:bodyclose // Dial closes it
		if err != nil {
			return err
		}
		defer conn.CloseNow()
		var writing sync.WaitGroup
		defer writing.Wait()
		writing.Go(func() { _ = conn.Write(ctx, websocket.MessageText, []byte(message)) }) // the member may stop reading
		_, text, err := conn.Read(ctx)
		return errors.Join(errors.New(string(text)), err)
	}
}

func numbered(n int, op func(key []byte) *pb.RequestOp) (ops []*pb.RequestOp) {
	for i := range n {
		ops = append(ops, op(fmt.Appendf(nil, "k%06d", i)))
	}
	return ops
}

func putOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func getOp(key []byte) *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: key}) }

func txnOp(t *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t}}
}

// nest returns a transaction that executes all ops, and is valid with the default of --max-txn-ops.
func nest(ops ...[]*pb.RequestOp) *pb.TxnRequest {
	const width = 40
	all := slices.Concat(ops...)
	for len(all) > width {
		var groups []*pb.RequestOp
		for group := range slices.Chunk(all, width) {
			groups = append(groups, txnOp(&pb.TxnRequest{Success: group}))
		}
		all = groups
	}
	return &pb.TxnRequest{Success: all}
}

func times(n int, op *pb.RequestOp) []*pb.RequestOp { return slices.Repeat([]*pb.RequestOp{op}, n) }

var firstKey, afterKeys = []byte("k"), []byte("l")

func listOp() *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: firstKey, RangeEnd: afterKeys}) }

// TestElementsAreLimitedBeforeDecoding: the requests come without a login, which is checked only after decoding.
func TestElementsAreLimitedBeforeDecoding(t *testing.T) {
	t.Parallel()
	m := startSmall(t)
	list := func(n int, entry string) string { return "[" + strings.Repeat(entry+",", n-1) + entry + "]" }
	const tooManyOps, tooMany = "too many operations in txn request", "more than 32768 elements"
	m.expect("a body of /v1", "more than 4096 elements", m.post("/v1/migration", `{"endpoints":`+list(300_000, `""`)+`}`))
	m.expect("a policy", "longer than 16384 bytes", m.post("/v1/policy", `{"settings":{"voter-zones":"`+strings.Repeat("a,", 400_000)+`"}}`))
	for _, args := range [][]string{{"user", "add", "root:secret"}, {"user", "grant-role", "root", "root"}, {"auth", "enable"}} {
		if out, code := muster(t, append(args, "--endpoint", m.Client)...); code != 0 {
			t.Fatalf("%v: %s", args, out)
		}
	}

	compares := `{"compare":` + list(5_300_000, "{}") + `}`
	m.expect("JSON", tooManyOps, m.post("/v3/kv/txn", compares))
	m.expect("nested JSON", tooMany, m.post("/v3/kv/txn", `{"success":[{"request_txn":`+compares+`}]}`))
	m.expect("deep JSON", "512 levels", m.post("/v3/kv/txn", strings.Repeat(`{"success":[{"request_txn":`, 3000)))
	m.expect("a WebSocket", tooManyOps, m.socket("/v3/kv/txn", compares))
	filters := `{"create_request":{"filters":` + list(100_000, "0") + `}}`
	m.expect("a JSON stream", tooMany, m.post("/v3/watch", filters))
	m.expect("a stream over a WebSocket", tooMany, m.socket("/v3/watch", filters))

	flat, deep := &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{{}}, 1_000_000)}, &pb.TxnRequest{}
	for range 3000 {
		deep = &pb.TxnRequest{Success: []*pb.RequestOp{txnOp(deep)}}
	}
	m.expect("gRPC", tooManyOps, m.txn(flat))
	m.expect("compressed gRPC", tooManyOps, m.txn(flat, grpc.UseCompressor(gzip.Name)))
	m.expect("deep gRPC", "512 levels", m.txn(deep))
	m.expect("50,000 puts and gets", tooMany, m.txn(nest(numbered(50_000, putOp), numbered(50_000, getOp))))
	m.expect("50,000 URLs", tooMany, func(ctx context.Context) error {
		_, err := pb.NewClusterClient(m.conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: slices.Repeat([]string{"http://a:1"}, 50_000)})
		return err
	})
	m.expect("a gRPC stream", tooMany, func(ctx context.Context) error {
		_, err := watchOn(ctx, m.conn, &pb.WatchCreateRequest{Filters: make([]pb.WatchCreateRequest_FilterType, 1_000_000)})
		return err
	})
	if peak := m.peakMiB(); peak > 200 {
		t.Errorf("the refusals have taken %d MiB", peak)
	}
}

// watchOn opens a stream with one watch.
func watchOn(ctx context.Context, conn *grpc.ClientConn, r *pb.WatchCreateRequest) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err == nil {
		_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}) // Recv has the error
		_, err = stream.Recv()
	}
	return stream, err
}

func TestCostlyTransactionsInASmallMember(t *testing.T) {
	t.Parallel()
	depth.Slow(t)
	m := startSmall(t)
	const revisits, tooLarge = "visits of keys", "max-response-bytes"
	m.expect("3,000 puts and lists", revisits, m.txn(nest(numbered(3000, putOp), times(3000, listOp()))))
	m.expect("2,000 puts and lists", tooLarge, m.txn(nest(numbered(2000, putOp), times(2000, listOp()))))
	m.expect("1,200 puts and lists", "", m.txn(nest(numbered(1200, putOp), times(1200, listOp()))))
	m.expect("15,000 puts and gets", "", m.txn(nest(numbered(15_000, putOp), numbered(15_000, getOp))))
	m.expect("15,000 puts and short lists", "", m.txn(nest(numbered(15_000, putOp), numbered(15_000, func(key []byte) *pb.RequestOp {
		return rangeOp(&pb.RangeRequest{Key: key, RangeEnd: append(slices.Clip(key), 0)})
	}))))
	m.expect("30,000 puts", "", m.txn(nest(numbered(30_000, putOp))))
	m.expect("128 lists", tooLarge, m.txn(&pb.TxnRequest{Success: times(128, listOp())}))
	m.expect("a put and 127 lists", tooLarge, m.txn(&pb.TxnRequest{Success: append(times(127, listOp()), putOp(afterKeys))}))
	compare := txnOp(&pb.TxnRequest{Compare: []*pb.Compare{{Key: firstKey, RangeEnd: afterKeys, Result: pb.Compare_GREATER}}})
	count := rangeOp(&pb.RangeRequest{Key: firstKey, RangeEnd: afterKeys, CountOnly: true})
	remove := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
		RequestDeleteRange: &pb.DeleteRangeRequest{Key: firstKey, RangeEnd: afterKeys},
	}}
	m.expect("10,000 compares of all keys", revisits, m.txn(nest(times(10_000, compare))))
	m.expect("a put and 127 counts", "", m.txn(&pb.TxnRequest{Success: append(times(127, count), putOp(afterKeys))}))
	m.expect("30,000 deletes", revisits, m.txn(nest(times(30_000, remove))))
	m.expect("a delete and 4,000 counts", revisits, m.txn(nest(times(1, remove), times(4000, count))))
	m.expect("a delete", "", m.txn(nest(times(1, remove))))
	m.expect("10,000 compares of deleted keys", "", m.txn(nest(times(10_000, compare))))
	m.expect("30,000 deletes of deleted keys", "", m.txn(nest(times(30_000, remove))))

	large := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: firstKey, Value: make([]byte, 1<<20)}}}
	m.expect("a large put and 3,000 gets", tooLarge, m.txn(nest(times(1, large), times(3000, getOp(firstKey)))))
	m.expect("a large put and 250 gets", "", m.txn(nest(times(1, large), times(250, getOp(firstKey)))))
	m.expect("a smaller value", "", m.txn(nest(times(1, putOp(firstKey)))))
	large.GetRequestPut().Value = make([]byte, 10_000)
	m.expect("a put and 25,000 gets", "", m.txn(nest(times(1, large), times(25_000, getOp(firstKey)))))
	m.expect("30,000 gets", tooLarge, m.txn(nest(times(30_000, getOp(firstKey)))))
}

// TestRaisedMaxTxnOpsRaisesTheElements: the time for such a transaction must not grow with the square of its size.
func TestRaisedMaxTxnOpsRaisesTheElements(t *testing.T) {
	t.Parallel()
	depth.Slow(t)
	m := startSmall(t, "--max-txn-ops=100000")
	m.expect("50,000 puts and gets", "", m.txn(&pb.TxnRequest{Success: append(numbered(50_000, putOp), numbered(50_000, getOp)...)}))
	m.expect("790,000 compares", "too many operations", m.post("/v3/kv/txn", `{"compare":[`+strings.Repeat("{},", 790_000)+`{}]}`))
}

func TestWatchesAndStreamsInASmallMember(t *testing.T) {
	t.Parallel()
	depth.Slow(t)
	m := startSmall(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*patience)
	defer cancel()
	var last pb.Watch_WatchClient
	m.expect("streams", "max-streams is 4096", func(context.Context) error {
		for range 4097 {
			stream, err := watchOn(ctx, m.conn, &pb.WatchCreateRequest{Key: firstKey})
			if err != nil {
				return err
			}
			last = stream
		}
		return nil
	})
	m.expect("watches", "max-watches is 131072", func(context.Context) error {
		const batch = 128
		for i := 0; i < 131072; i += batch {
			for j := range batch {
				r := &pb.WatchCreateRequest{Key: fmt.Appendf(nil, "%0250d", i+j), RangeEnd: fmt.Appendf(nil, "%0250d", i+j+1)}
				_ = last.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}) // Recv has the error
			}
			for range batch {
				if resp, err := last.Recv(); err != nil || resp.Canceled {
					return errors.Join(errors.New(resp.GetCancelReason()), err)
				}
			}
		}
		return nil
	})
	m.expect("a put", "", m.txn(nest(times(1, putOp(firstKey)))))
}
