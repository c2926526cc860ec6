package kv

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestCountsOfNestedTransactions checks that operations are counted only in
// executed branches.
func TestCountsOfNestedTransactions(t *testing.T) {
	get := func() *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}
	}
	inner := &pb.TxnRequest{Success: []*pb.RequestOp{get(), get()}, Failure: []*pb.RequestOp{get()}}
	d := newDriver(t)
	for _, txn := range []*pb.TxnRequest{{Success: []*pb.RequestOp{get(), txnOp(inner)}}, {Success: []*pb.RequestOp{get()}}} {
		if _, err := d.ReadTxn(t.Context(), txn); err != nil {
			t.Fatal(err)
		}
	}
	if c := d.Counts(); c.Ranges != 4 || c.Txns != 1 {
		t.Errorf("%d ranges, %d transactions; want 4 and 1", c.Ranges, c.Txns)
	}
}

// TestCountsOfStreams checks that a streamed range counts once.
func TestCountsOfStreams(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	d.put("b", "2")
	for _, r := range []*pb.RangeRequest{all(), {Key: []byte("a")}} {
		before := d.Counts().Ranges
		must(t, d.RangeStream(t.Context(), r, 1, func(*pb.RangeResponse) error { return nil }))
		if n := d.Counts().Ranges - before; n != 1 {
			t.Errorf("%v was counted %d times", r, n)
		}
	}
}

func TestEventsArePendingUntilTheyAreDelivered(t *testing.T) {
	d := newDriver(t)
	g := d.NewWatches()
	defer g.Close()
	for id := range int64(3) {
		_, err := g.Add(id, WatchSpec{Key: []byte("a"), End: []byte("z"), NoPut: id == 0})
		must(t, err)
	}
	d.put("a", "1")
	d.put("b", "1")
	d.do(&pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")})
	for want := uint64(0); ; {
		if st := d.WatchStats(); st.Delivered != want || st.Pending != 10-want {
			t.Fatalf("%d events delivered and %d pending, want %d and %d", st.Delivered, st.Pending, want, 10-want)
		}
		if want == 10 {
			return
		}
		b, err := g.Next(t.Context())
		must(t, err)
		want += uint64(len(b.IDs) * len(b.Events))
	}
}
