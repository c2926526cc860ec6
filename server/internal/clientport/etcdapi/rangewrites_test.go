package etcdapi

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
)

func TestSlowWriteIsNamedWithItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := NewRangeWrites(slog.New(slog.NewTextHandler(&log, nil)))
		req := &pb.DeleteRangeRequest{Key: []byte("/jobs/"), RangeEnd: []byte("/jobs0")}
		w, _ := rangeWriteOf("ann", req)
		r.add(w, "10.0.0.7")
		done := r.OnExecute(kv.Caller{Name: "ann"}, req)
		r.remove(w) // the caller gives up
		time.Sleep(time.Second)
		if slow, ok := r.Slow(); !ok || slow.RangeWrite != w || slow.Host != "10.0.0.7" || slow.Took != time.Second {
			t.Errorf("during the write: %+v, %t", slow, ok)
		}
		done()
		for _, want := range []string{"kind=delete", "took=1s", "prefix=/jobs/", "user=ann", "host=10.0.0.7"} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("the log lacks %s: %s", want, &log)
			}
		}
		if own, next := r.timeOf(w, time.Now().Add(-time.Second), 1), r.timeOf(w, time.Now(), 1); own != time.Second || next != 1 {
			t.Errorf("muster top counts %v for the write, and %v for the next one", own, next)
		}
		_, after := r.Slow()
		time.Sleep(slowWriteShown)
		if _, later := r.Slow(); !after || later || len(r.hosts) > 0 {
			t.Errorf("shown after the write: %t, and later: %t; callers: %v", after, later, r.hosts)
		}
	})
}

func TestCostOfARangeWriteIsMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRangeWrites(nil)
		inner := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("/a/")}}}
		req := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}}
		if r.OnExecute(kv.Caller{}, req) != nil {
			t.Error("a transaction without ranges is measured")
		}
		inner.Compare[0].RangeEnd = []byte("/a0")
		w, _ := rangeWriteOf("", req)
		w.Prefix = "/b/"
		cost := r.add(w, "")
		before, done := cost(), r.OnExecute(kv.Caller{}, req)
		time.Sleep(time.Millisecond)
		done()
		if after := cost().Round(time.Microsecond); before != unknownCost || after != time.Millisecond {
			t.Errorf("the cost was %v, and is %v", before, after)
		}
	})
}
