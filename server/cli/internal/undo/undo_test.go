package undo_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/undo"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	goleak.VerifyTestMain(m)
}

// world is a running cluster of one member.
type world struct {
	*testing.T
	undo.Cluster
	direct pb.KVClient // not affected by intercept
}

func newWorld(t *testing.T, limits server.Limits) *world {
	t.Parallel()
	s, err := server.Start(t.Context(), server.Config{
		Listen: "127.0.0.1:0",
		Limits: limits,
		Node:   muster.Config{Name: "a", DataDir: t.TempDir(), PeerListen: "127.0.0.1:0", Single: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	c := client.New(flags, nil)
	c.Endpoints = []string{s.ClientAddr()}
	if err := errors.Join(s.Ready(t.Context()), flags.Set("timeout", "1m"), c.Complete(flags, nil, nil, nil)); err != nil {
		t.Fatal(err)
	}
	reader, conn := c.Conn(), c.Conn()
	t.Cleanup(func() { reader.Close(); conn.Close() })
	kv := pb.NewKVClient(conn)
	return &world{t, undo.Cluster{Range: reader.Range, KV: kv, Leases: pb.NewLeaseClient(conn)}, kv}
}

func (w *world) must(_ any, err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) put(key, value string, lease int64) {
	w.Helper()
	w.must(w.direct.Put(w.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}))
}

// del deletes the keys from key up to end, or only key if end is empty.
func (w *world) del(key, end string) {
	w.Helper()
	w.must(w.direct.DeleteRange(w.Context(), &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}))
}

func (w *world) grant(id int64) {
	w.must(w.Leases.LeaseGrant(w.Context(), &pb.LeaseGrantRequest{ID: id, TTL: 3600}))
}

func (w *world) revoke(id int64) {
	w.must(w.Leases.LeaseRevoke(w.Context(), &pb.LeaseRevokeRequest{ID: id}))
}

// state is a copy of all keys. It implements [undo.Store].
type state []*mvccpb.KeyValue

func (s state) RangeStream(_ context.Context, req *pb.RangeRequest, _ int, send func(*pb.RangeResponse) error) error {
	for _, kv := range s {
		if key, end := string(kv.Key), string(req.RangeEnd); key >= string(req.Key) && (end == "\x00" || key < end) {
			if err := send(&pb.RangeResponse{Kvs: []*mvccpb.KeyValue{kv}}); err != nil {
				return err
			}
		}
	}
	return nil
}

// String returns the keys as KEY=VALUE, with @LEASE if they have one.
func (s state) String() string {
	var words []string
	for _, kv := range s {
		words = append(words, strings.TrimSuffix(fmt.Sprintf("%s=%s@%d", kv.Key, kv.Value, kv.Lease), "@0"))
	}
	return strings.Join(words, " ")
}

func (w *world) state() state {
	w.Helper()
	resp, err := w.direct.Range(w.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	w.must(resp, err)
	return resp.Kvs
}

func (w *world) want(keys string) {
	w.Helper()
	if got := w.state().String(); got != keys {
		w.Fatalf("the cluster has %.300q, want %.300q", got, keys)
	}
}

func (w *world) compare(earlier undo.Store, opt undo.Options) *undo.Plan {
	w.Helper()
	plan, err := undo.Compare(w.Context(), w.Cluster, earlier, filepath.Join(w.TempDir(), "plan"), opt)
	w.must(plan, err)
	return plan
}

func tryApply(ctx context.Context, plan *undo.Plan) (undo.Result, map[string]undo.Reason, error) {
	omitted := map[string]undo.Reason{}
	result, err := plan.Apply(ctx, undo.ApplyOptions{
		Begin:    func(int64) {},
		Progress: func(int64) {},
		Omitted:  func(s *undo.Step, reason undo.Reason) { omitted[string(s.Key)] = reason },
	})
	return result, omitted, err
}

// apply applies a plan, and checks how many keys are written, and which are omitted.
func (w *world) apply(plan *undo.Plan, written int64, omitted map[string]undo.Reason) undo.Result {
	w.Helper()
	result, got, err := tryApply(w.Context(), plan)
	if err != nil || result.Written != written || result.Unknown || !maps.Equal(got, omitted) {
		w.Fatalf("Apply: %+v, omitted %v, %v; want %d written and omitted %v", result, got, err, written, omitted)
	}
	return result
}

// interceptor lets a function handle each transaction. The function send passes it on to the cluster.
type interceptor struct {
	pb.KVClient
	handle func(n int, send func() error) error
	n      int
}

func (i *interceptor) Txn(ctx context.Context, req *pb.TxnRequest, _ ...grpc.CallOption) (resp *pb.TxnResponse, err error) {
	i.n++
	err = i.handle(i.n, func() (err error) { resp, err = i.KVClient.Txn(ctx, req); return err })
	return resp, err
}

func (w *world) intercept(handle func(n int, send func() error) error) {
	w.KV = &interceptor{KVClient: w.direct, handle: handle}
}

var errUnknown = &cmdline.ExitError{Err: errors.New("no response"), Code: cmdline.ExitUnknown}

func TestRandomChangesAreUndoneWithinLowLimits(t *testing.T) {
	w := newWorld(t, server.Limits{TxnOps: 5, RequestBytes: 1000})
	random := rand.New(rand.NewPCG(1, 2))
	change := func() {
		for range 40 {
			key := fmt.Sprintf("%c%c", "ab\xff"[random.IntN(3)], 'a'+random.IntN(20))
			if random.IntN(3) == 0 {
				w.del(key, "")
			} else {
				w.put(key, strings.Repeat("v", 300*random.IntN(3)), 0)
			}
		}
	}
	for round := range depth.Pick(6, 200) {
		change()
		earlier := w.state()
		change()
		prefix, want := []string{"", "a", "b"}[round%3], map[string]string{}
		for _, kv := range w.state() {
			if !strings.HasPrefix(string(kv.Key), prefix) {
				want[string(kv.Key)] = string(kv.Value)
			}
		}
		for _, kv := range earlier {
			if strings.HasPrefix(string(kv.Key), prefix) {
				want[string(kv.Key)] = string(kv.Value)
			}
		}
		plan := w.compare(earlier, undo.Options{Prefix: []byte(prefix)})
		w.apply(plan, plan.Counts.Writes(), nil)
		got := map[string]string{}
		for _, kv := range w.state() {
			got[string(kv.Key)] = string(kv.Value)
		}
		if !maps.Equal(got, want) {
			t.Fatalf("round %d: the cluster has %v, want %v", round, got, want)
		}
		if again := w.compare(earlier, undo.Options{Prefix: []byte(prefix)}); again.Counts.Writes() != 0 {
			t.Fatalf("round %d: a repetition would write again: %+v", round, again.Counts)
		}
	}
}

func TestKeysChangedAfterTheComparisonAreLeftAlone(t *testing.T) {
	w := newWorld(t, server.Limits{})
	for _, key := range []string{"changed", "created", "ok", "removed"} {
		w.put(key, "old", 0)
	}
	earlier := w.state()
	w.del("a", "z")
	for _, key := range []string{"changed", "new", "removed"} {
		w.put(key, "mistake", 0)
	}
	plan := w.compare(earlier, undo.Options{})
	if want := (undo.Counts{Create: 2, Change: 2, Delete: 1}); plan.Counts != want {
		t.Fatalf("counts %+v, want %+v", plan.Counts, want)
	}
	for _, key := range []string{"changed", "created", "new"} {
		w.put(key, "theirs", 0)
	}
	w.del("removed", "")
	m := undo.Modified
	result := w.apply(plan, 1, map[string]undo.Reason{"changed": m, "created": m, "new": m, "removed": m})
	w.want("changed=theirs created=theirs new=theirs ok=old")
	if written := w.state()[3].ModRevision; result.Before != written-1 {
		t.Errorf("the revision before the undo is %d, but it wrote at %d", result.Before, written)
	}
}

func TestKeepNewDeletesNothing(t *testing.T) {
	w := newWorld(t, server.Limits{})
	w.put("b", "old", 0)
	earlier := w.state()
	for _, key := range []string{"a", "b", "c"} {
		w.put(key, "new", 0)
	}
	w.apply(w.compare(earlier, undo.Options{KeepNew: true}), 1, nil)
	w.want("a=new b=old c=new")
}

func TestKeysGetOnlyLeasesThatStillExist(t *testing.T) {
	w := newWorld(t, server.Limits{})
	for id, key := range []string{"alive", "ended", "ends"} {
		w.grant(int64(id + 1))
		w.put(key, "v", int64(id+1))
	}
	earlier := w.state()
	w.del("a", "z")
	w.revoke(2)
	plan := w.compare(earlier, undo.Options{})
	if want := (undo.Counts{Create: 2, Skip: 1}); plan.Counts != want {
		t.Fatalf("counts %+v, want %+v", plan.Counts, want)
	}
	forced := w.compare(earlier, undo.Options{Prefix: []byte("end"), WithoutLease: true})
	w.revoke(3)
	w.apply(plan, 1, map[string]undo.Reason{"ends": undo.LeaseEnded})
	w.want("alive=v@1")
	w.apply(forced, 2, nil)
	w.want("alive=v@1 ended=v ends=v")
	if again := w.compare(earlier, undo.Options{WithoutLease: true}); again.Counts != (undo.Counts{Unchanged: 3}) {
		t.Errorf("a repetition has the counts %+v", again.Counts)
	}
}

// The guard makes a transaction larger than the put that has written the value.
func TestAValueThatFitsNoTransactionIsReported(t *testing.T) {
	w := newWorld(t, server.Limits{RequestBytes: 1000})
	large := strings.Repeat("k", 400)
	w.put("a", "v", 0)
	w.put(large, large, 0)
	earlier := w.state()
	w.del("a", "z")
	w.apply(w.compare(earlier, undo.Options{}), 1, map[string]undo.Reason{large: undo.TooLarge})
	w.want("a=v")
}

func TestTransactionsWithUnknownOutcomeAreWrittenOnce(t *testing.T) {
	w := newWorld(t, server.Limits{})
	w.put("a", "old", 0)
	w.put("b", "old", 0)
	earlier := w.state()
	w.del("a", "z")
	w.put("c", "new", 0)
	w.intercept(func(n int, send func() error) error {
		switch n {
		case 1: // the request is lost
			return errUnknown
		case 2: // the response is lost, and another client then writes one of the keys
			w.must(nil, send())
			w.put("b", "theirs", 0)
			return errUnknown
		case 3:
			return rpctypes.ErrGRPCRequestTooManyRequests
		}
		return send()
	})
	w.apply(w.compare(earlier, undo.Options{}), 2, map[string]undo.Reason{"b": undo.Modified})
	w.want("a=old b=theirs")
	if version := w.state()[0].Version; version != 1 {
		t.Errorf("the key was written %d times", version)
	}
}

func TestAnInterruptedUndoCanBeRepeated(t *testing.T) {
	w := newWorld(t, server.Limits{})
	for i := range 200 {
		w.put(fmt.Sprint("k", i), "v", 0)
	}
	earlier := w.state()
	w.del("a", "z")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w.intercept(func(n int, send func() error) error {
		if n == 2 {
			cancel()
			return errUnknown
		}
		return send()
	})
	if result, _, err := tryApply(ctx, w.compare(earlier, undo.Options{})); err == nil || result.Written != 128 || !result.Unknown {
		t.Fatalf("Apply: %+v, %v", result, err)
	}
	w.apply(w.compare(earlier, undo.Options{}), 72, nil)
	w.want(earlier.String())
}

func TestComparisonContinuesAfterACompaction(t *testing.T) {
	w := newWorld(t, server.Limits{})
	for _, key := range []string{"a", "b", "c"} {
		w.put(key, "old", 0)
	}
	earlier := w.state()
	w.put("a", "new", 0)
	read := w.Range
	w.Range = func(ctx context.Context, req *pb.RangeRequest, handle func(*pb.RangeResponse, bool) error) error {
		w.put("c", "new", 0)
		if req.Key[0] != 0 {
			return read(ctx, req, handle)
		}
		req.Limit = 2
		w.must(nil, read(ctx, req, handle))
		return fmt.Errorf("the list is incomplete: %w", rpctypes.ErrGRPCCompacted)
	}
	plan := w.compare(earlier, undo.Options{})
	if plan.Counts != (undo.Counts{Change: 2, Unchanged: 1}) || plan.LastRevision != plan.Revision+1 {
		t.Fatalf("plan %+v", plan)
	}
	w.apply(plan, 2, nil)
	w.want(earlier.String())
}

// brokenStore fails after its keys.
type brokenStore struct{ state }

var errBroken = errors.New("broken")

func (s brokenStore) RangeStream(ctx context.Context, req *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error {
	return errors.Join(s.state.RangeStream(ctx, req, chunk, send), errBroken)
}

// Otherwise the keys that could not be read would be taken for new ones, and deleted.
func TestAnUnreadableEarlierStateGivesNoPlan(t *testing.T) {
	w := newWorld(t, server.Limits{})
	w.put("a", "v", 0)
	w.put("b", "v", 0)
	for n := range 3 {
		_, err := undo.Compare(t.Context(), w.Cluster, brokenStore{w.state()[:n]}, filepath.Join(t.TempDir(), "plan"), undo.Options{})
		if !errors.Is(err, errBroken) {
			t.Errorf("after %d keys: %v", n, err)
		}
	}
}
