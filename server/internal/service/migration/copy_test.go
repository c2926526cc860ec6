package migration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/statemachine"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fakeNode applies proposals to its store at once.
type fakeNode struct {
	service.Node
	t     *testing.T
	store *kv.Store
	index uint64
	// interrupt, if set, may shorten a step. If it returns true, Propose fails after
	// applying the step.
	interrupt func(*migrationstate.Step) bool
}

var errInterrupted = errors.New("interrupted")

func newFakeNode(t *testing.T) *fakeNode {
	disk := vfs.NewMem()
	must(t, disk.MkdirAll("kv", 0o755))
	n := &fakeNode{t: t, store: kv.New(kv.Options{FS: disk, CacheBytes: 1 << 20, FlushBytes: 1 << 20, TempDir: t.TempDir()})}
	_, err := n.store.Open("kv")
	must(t, err)
	t.Cleanup(func() { n.store.Close() })
	return n
}

func (n *fakeNode) apply(command []byte, err error) statemachine.Result {
	must(n.t, err)
	n.index++
	results, err := n.store.Apply(n.index, []statemachine.Entry{{Index: n.index, Command: command, Wanted: true}})
	must(n.t, err)
	return results[0]
}

func (n *fakeNode) Propose(_ context.Context, command []byte) (statemachine.Result, error) {
	step, err := migrationstate.Decode(command[1:])
	must(n.t, err)
	if n.interrupt != nil && n.interrupt(step) {
		err = errInterrupted
	}
	return n.apply(kv.EncodeMigration(step)), err
}

func (n *fakeNode) writeRandomly(rnd *rand.Rand) {
	key := func() []byte { return []byte{'a' + byte(rnd.IntN(12))} }
	put := &pb.PutRequest{Key: key(), Value: key(), Lease: rnd.Int64N(3)}
	del := &pb.DeleteRangeRequest{Key: key(), RangeEnd: key()}
	current, _ := n.store.Revision()
	switch rnd.IntN(10) {
	case 0:
		n.apply(kv.Encode(del))
	case 1:
		n.apply(kv.Encode(&pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del}}, {Request: &pb.RequestOp_RequestPut{RequestPut: put}},
		}}))
	case 2:
		n.apply(kv.Encode(&pb.CompactionRequest{Revision: max(1, current-rnd.Int64N(4))}))
	default:
		n.apply(kv.Encode(put))
	}
}

func (n *fakeNode) snapshot() *etcdsnap.File {
	e, err := n.store.Export(n.t.Context(), etcdsnap.Note{}, func(int) {})
	must(n.t, err)
	defer e.Close()
	b, err := io.ReadAll(e)
	path := filepath.Join(n.t.TempDir(), "db")
	must(n.t, errors.Join(err, os.WriteFile(path, b, 0o600)))
	f, err := etcdsnap.Open(n.t.Context(), path)
	must(n.t, err)
	return f
}

func (n *fakeNode) hash() kv.KeysHash {
	must(n.t, n.store.Purged(n.t.Context()))
	h, err := n.store.HashKV(n.t.Context(), 0)
	must(n.t, err)
	return h
}

// A copy may be interrupted anywhere, and the source may compact before it continues from
// another snapshot. Readers must see the last complete snapshot at all times.
func TestInterruptedCopiesConverge(t *testing.T) {
	for seed := range uint64(depth.Share(8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rnd, source, target := rand.New(rand.NewPCG(seed, 0)), newFakeNode(t), newFakeNode(t)
			for id := range int64(2) {
				source.apply(kv.Encode(&pb.LeaseGrantRequest{ID: id + 1, TTL: 60}))
			}
			target.apply(kv.EncodeMigration(&migrationstate.Step{Control: &migrationstate.Control{Phase: migrationstate.Following}}))
			target.interrupt = func(step *migrationstate.Step) bool {
				if len(step.Changes) == 0 || rnd.IntN(3) > 0 {
					return false
				}
				step.Changes = step.Changes[:rnd.IntN(len(step.Changes)+1)]
				return true
			}
			member := &service.Member{Node: target, Store: target.store, Log: slog.New(slog.DiscardHandler)}
			s := &session{Migrator: &Migrator{Member: member}, began: target.store.Migration()}
			want := target.hash()
			for round := range 40 {
				for range rnd.IntN(15) {
					source.writeRandomly(rnd)
				}
				if err := s.copySnapshot(t.Context(), source.snapshot()); !errors.Is(err, errInterrupted) {
					must(t, err)
					want = source.hash()
					leased := func(s *kv.Store) (keys []string) {
						must(t, s.EachLeaseKey(t.Context(), 1, func(key []byte) error {
							keys = append(keys, string(key))
							return nil
						}))
						return keys
					}
					if ours, theirs := leased(target.store), leased(source.store); !slices.Equal(ours, theirs) {
						t.Fatalf("round %d: the lease has the keys %q, want %q", round, ours, theirs)
					}
				}
				if got := target.hash(); got != want {
					t.Fatalf("round %d: hash %+v, want %+v", round, got, want)
				}
			}
		})
	}
}

// storeClient serves Range from a store.
type storeClient struct {
	pb.KVClient
	store *kv.Store
}

func (c storeClient) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	return c.store.Range(ctx, r)
}

func TestComparisonFindsDifferences(t *testing.T) {
	type writes = []string // "a1" puts the value 1 under the key a, and "a" deletes the key
	for name, c := range map[string]struct {
		muster, etcd writes
		want         error
	}{
		"equal":       {writes{"c1", "a"}, writes{"c1", "a"}, nil},
		"value":       {writes{"a2"}, writes{"a3"}, errDiffers},
		"revision":    {writes{"c1", "d1"}, writes{"d1", "c1"}, errDiffers},
		"version":     {writes{"a1", "a1"}, writes{"a", "a1"}, errDiffers},
		"extra key":   {writes{"c1", "c"}, writes{"z1", "z1"}, errDiffers},
		"missing key": {writes{"z1", "z1"}, writes{"c1", "c"}, errDiffers},
	} {
		fill := func(w writes) *kv.Store {
			n := newFakeNode(t)
			for _, op := range append(writes{"a1", "b1"}, w...) {
				if len(op) == 1 {
					n.apply(kv.Encode(&pb.DeleteRangeRequest{Key: []byte(op)}))
				} else {
					n.apply(kv.Encode(&pb.PutRequest{Key: []byte(op[:1]), Value: []byte(op[1:])}))
				}
			}
			return n.store
		}
		m, etcd := &Migrator{Member: &service.Member{Store: fill(c.muster)}}, &remote{KVClient: storeClient{store: fill(c.etcd)}}
		for _, equalAt := range []int64{0, 3} {
			both := comparison{muster: m.Store, etcd: etcd, revision: m.revision, equalAt: equalAt}
			if err := both.advance(t.Context()); !errors.Is(err, c.want) {
				t.Errorf("%s, compared since revision %d: %v, want %v", name, equalAt, err, c.want)
			}
		}
	}
}
