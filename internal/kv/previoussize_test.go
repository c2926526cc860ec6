package kv

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// TestPreviousValuesOfManyKeys checks that many single operations with prev_kv in a
// transaction count towards the size limit, together with ranges. All members must
// refuse the same transactions, whether or not they reply, and regardless of how
// the keys were written.
func TestPreviousValuesOfManyKeys(t *testing.T) {
	depth.NoRace(t)
	const size = 5 + 20 + engine.KeyOverhead
	singles := func(n int) (ops []*pb.RequestOp) {
		for i := range n {
			op := putOp(fmt.Sprintf("k/0%02d", i), "new")
			op.GetRequestPut().PrevKv = true
			if i%2 == 0 {
				op = deleteOp(fmt.Sprintf("k/0%02d", i), "")
				op.GetRequestDeleteRange().PrevKv = true
			}
			ops = append(ops, op)
		}
		return ops
	}
	within := deleteOp("k/100", "k/120")
	within.GetRequestDeleteRange().PrevKv = true
	for _, tt := range []struct {
		name    string
		ops     []*pb.RequestOp
		limit   int64
		refused bool
	}{
		{"exactly the limit", singles(40), 40 * size, false},
		{"more", singles(40), 40*size - 1, true},
		{"few", singles(32), size, false},
		{"nested transaction", []*pb.RequestOp{txnOp(&pb.TxnRequest{Success: singles(40)})}, 40*size - 1, true},
		{"with a range", append(singles(40), within), 60 * size, false},
		{"above the limit with a range", append(singles(40), within), 60*size - 1, true},
		{"missing keys", append(singles(40), putOp("k/9", "")), 40 * size, false},
	} {
		var after []string
		for _, wanted := range []bool{true, false} {
			d := newDriverWithKeys(t, vfs.NewMem())
			d.usePartialBatches(nil)
			d.applier().limits.previousBytes = tt.limit
			before := describe(t, d.Store)
			if !wanted {
				must(t, d.Store.Prepare()) // flushed, unlike in the other store
			}
			d.index++
			cmd := encode(t, &pb.TxnRequest{Success: tt.ops})
			res, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: cmd, Wanted: wanted}})
			must(t, err)
			if wanted && errors.Is(res[0].(Reply).Err, ErrPreviousTooLarge) != tt.refused {
				t.Errorf("%s: %v", tt.name, res[0])
			}
			got := describe(t, d.Store)
			if (got == before) != tt.refused {
				t.Errorf("%s, wanted %v: want refused %v; remaining keys: %s", tt.name, wanted, tt.refused, got)
			}
			after = append(after, got)
			must(t, d.Close())
		}
		if after[0] != after[1] {
			t.Errorf("%s: members have\n%s\n%s", tt.name, after[0], after[1])
		}
	}
}

// TestReplyTooLarge checks that a range fails once its keys and values exceed the
// maximum message size. Requests whose replies are smaller because of count_only,
// keys_only, limits or filters must succeed.
func TestReplyTooLarge(t *testing.T) {
	d := newDriver(t)
	for i := range 100 {
		d.put(fmt.Sprintf("k/%03d", i), strings.Repeat("v", 95))
	}
	span := func(r *pb.RangeRequest) *pb.RangeRequest { r.Key, r.RangeEnd = []byte("k/"), []byte("k0"); return r }
	for _, tt := range []struct {
		r       *pb.RangeRequest
		left    int64
		refused bool
	}{
		{&pb.RangeRequest{}, 100 * 100, false},
		{&pb.RangeRequest{}, 100*100 - 1, true},
		{&pb.RangeRequest{SortTarget: pb.RangeRequest_VALUE}, 100*100 - 1, true},
		{&pb.RangeRequest{Limit: 10}, 11 * 100, false},
		{&pb.RangeRequest{CountOnly: true}, 0, false},
		{&pb.RangeRequest{KeysOnly: true}, 0, false},
		{&pb.RangeRequest{Limit: 10, SortOrder: pb.RangeRequest_DESCEND}, 0, false},
		{&pb.RangeRequest{MinModRevision: 97}, 5 * 100, false},
	} {
		must(t, readView(d.Store, func(v *engine.View) error {
			if v.ReplyBytesLeft != engine.MaxReplyBytes {
				t.Errorf("a reader starts with %d bytes left, want %d", v.ReplyBytesLeft, engine.MaxReplyBytes)
			}
			v.ReplyBytesLeft = tt.left
			if _, err := v.Range(t.Context(), span(tt.r)); errors.Is(err, engine.ErrTooLarge) != tt.refused {
				t.Errorf("%v with %d bytes left: %v", tt.r, tt.left, err)
			}
			return nil
		}))
	}
	two := branch{ops: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestRange{RequestRange: span(&pb.RangeRequest{})}},
		{Request: &pb.RequestOp_RequestRange{RequestRange: span(&pb.RangeRequest{})}},
	}}
	for left, refused := range map[int64]bool{200 * 100: false, 200*100 - 1: true} {
		must(t, readView(d.Store, func(v *engine.View) error {
			v.ReplyBytesLeft = left
			if _, err := readTxn(t.Context(), v, two, math.MaxInt64); errors.Is(err, engine.ErrTooLarge) != refused {
				t.Errorf("two ranges with %d bytes left: %v", left, err)
			}
			return nil
		}))
	}
}

// TestDroppedResponseChangesTheSame: the limit on responses may differ between members, and earlier releases have none.
func TestDroppedResponseChangesTheSame(t *testing.T) {
	value := strings.Repeat("v", 1<<20)
	ops := []*pb.RequestOp{putOp("large", value)}
	for range 6 {
		ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("large")}}})
	}
	remove := deleteOp("k/100", "k/120")
	remove.GetRequestDeleteRange().PrevKv = true
	var after []string
	for limit, want := range map[int64]error{5 << 20: ErrResponseDropped, 7 << 20: nil} {
		d := newDriverWithKeys(t, vfs.NewMem())
		d.applier().limits.responseBytes = limit
		res, err := d.applyRaw(encode(t, &pb.TxnRequest{Success: append(ops, remove, putOp("last", "v"))}))
		must(t, err)
		if got := res[0].(Reply).Err; !errors.Is(got, want) {
			t.Errorf("limit %d: got %v, want %v", limit, got, want)
		}
		after = append(after, describe(t, d.Store))
		must(t, d.Close())
	}
	if after[0] != after[1] {
		t.Errorf("members have\n%.1000s\n%.1000s", after[0], after[1])
	}
}
