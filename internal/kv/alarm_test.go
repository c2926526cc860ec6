package kv

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/statemachine"
)

func TestAlarms(t *testing.T) {
	disk := vfs.NewMem()
	if err := disk.MkdirAll("store", 0o755); err != nil {
		t.Fatal(err)
	}
	s := New(Options{FS: disk})
	if _, err := s.Open("store"); err != nil {
		t.Fatal(err)
	}
	index := uint64(0)
	ask := func(action pb.AlarmRequest_AlarmAction, member uint64, kind pb.AlarmType, want int) {
		t.Helper()
		cmd, err := Encode(&pb.AlarmRequest{Action: action, MemberID: member, Alarm: kind})
		if err != nil {
			t.Fatal(err)
		}
		index++
		got, err := s.Apply(index, []statemachine.Entry{{Index: index, Command: cmd, Wanted: true}})
		if err != nil {
			t.Fatal(err)
		}
		if n := len(got[0].(Reply).Response.(*pb.AlarmResponse).Alarms); n != want {
			t.Errorf("%v %v of %d returned %d alarms, want %d", action, kind, member, n, want)
		}
	}
	ask(pb.AlarmRequest_DEACTIVATE, 1, pb.AlarmType_NOSPACE, 0)
	ask(pb.AlarmRequest_ACTIVATE, 2, pb.AlarmType_NOSPACE, 1)
	ask(pb.AlarmRequest_ACTIVATE, 2, pb.AlarmType_NOSPACE, 1) // already raised
	ask(pb.AlarmRequest_ACTIVATE, 1, pb.AlarmType_CORRUPT, 1)
	ask(pb.AlarmRequest_ACTIVATE, 1, pb.AlarmType_NONE, 0)
	ask(pb.AlarmRequest_GET, 0, pb.AlarmType_NONE, 2)
	ask(pb.AlarmRequest_GET, 0, pb.AlarmType_CORRUPT, 1)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if n := len(s.Alarms()); n != 0 {
		t.Errorf("a closed store returns %d alarms", n)
	}

	s = New(Options{FS: disk})
	if _, err := s.Open("store"); err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if n := len(s.Alarms()); n != 2 {
		t.Errorf("%d alarms after a restart, want 2", n)
	}
	ask(pb.AlarmRequest_DEACTIVATE, 1, pb.AlarmType_CORRUPT, 1)
	ask(pb.AlarmRequest_GET, 0, pb.AlarmType_NONE, 1)
}

// modelAlarms are the raised alarms.
type modelAlarms map[modelAlarm]bool

type modelAlarm struct {
	kind   pb.AlarmType
	member uint64
}

// alarm returns a request that raises or clears an alarm. It clears more often, so
// that not all requests are refused.
func (r requests) alarm() *pb.AlarmRequest {
	return &pb.AlarmRequest{
		Action: pick(r.Rand, pb.AlarmRequest_GET, pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE,
			pb.AlarmRequest_DEACTIVATE, pb.AlarmRequest_DEACTIVATE),
		Alarm:    pick(r.Rand, pb.AlarmType_NOSPACE, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT),
		MemberID: 7,
	}
}

func (m *model) alarm(r *pb.AlarmRequest) *pb.AlarmResponse {
	resp := &pb.AlarmResponse{Header: &pb.ResponseHeader{Revision: m.rev}}
	is := modelAlarm{r.Alarm, r.MemberID}
	switch {
	case r.Action == pb.AlarmRequest_ACTIVATE:
		if m.alarms == nil {
			m.alarms = modelAlarms{}
		}
		m.alarms[is] = true
	case !m.alarms[is]:
		return resp
	case r.Action == pb.AlarmRequest_DEACTIVATE:
		delete(m.alarms, is)
	}
	resp.Alarms = []*pb.AlarmMember{{MemberID: r.MemberID, Alarm: r.Alarm}}
	return resp
}

// refuse returns the error for a write while the alarms are raised.
func (a modelAlarms) refuse(req proto.Message) error {
	switch req.(type) {
	case *pb.AlarmRequest, *pb.LeaseCheckpointRequest:
		return nil
	}
	if a[modelAlarm{pb.AlarmType_CORRUPT, 7}] {
		return ErrCorrupt
	}
	if !a[modelAlarm{pb.AlarmType_NOSPACE, 7}] {
		return nil
	}
	if t, ok := req.(*pb.TxnRequest); ok && modelPuts(t) {
		return ErrNoSpace
	}
	switch req.(type) {
	case *pb.PutRequest, *pb.LeaseGrantRequest:
		return ErrNoSpace
	}
	return nil
}

func modelPuts(t *pb.TxnRequest) bool {
	return slices.ContainsFunc(slices.Concat(t.Success, t.Failure), func(op *pb.RequestOp) bool {
		return op.GetRequestPut() != nil || op.GetRequestTxn() != nil && modelPuts(op.GetRequestTxn())
	})
}

// TestAlarmsForbidWrites checks which commands each alarm forbids.
func TestAlarmsForbidWrites(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	raise := func(kind pb.AlarmType, a pb.AlarmRequest_AlarmAction) {
		t.Helper()
		must(t, d.do(&pb.AlarmRequest{Action: a, MemberID: 9, Alarm: kind}).Err)
	}
	put := &pb.PutRequest{Key: []byte("a")}
	nested := &pb.TxnRequest{Failure: []*pb.RequestOp{txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("a", "")}})}}
	deletes := &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp("a", "")}}
	expect := func(req proto.Message, want error) {
		t.Helper()
		before, _ := d.Revision()
		got := d.do(req).Err
		if !errors.Is(got, want) {
			t.Errorf("%T %v: %v, want %v", req, req, got, want)
		}
		if after, _ := d.Revision(); want != nil && after != before {
			t.Errorf("%T %v was refused, but changed the revision from %d to %d", req, req, before, after)
		}
	}
	raise(pb.AlarmType_NOSPACE, pb.AlarmRequest_ACTIVATE)
	expect(put, ErrNoSpace)
	expect(nested, ErrNoSpace) // regardless of the chosen branch
	expect(deletes, nil)
	expect(&pb.DeleteRangeRequest{Key: []byte("a")}, nil)
	expect(&pb.CompactionRequest{Revision: 2}, nil)
	raise(pb.AlarmType_CORRUPT, pb.AlarmRequest_ACTIVATE)
	for _, req := range []proto.Message{
		put, nested, deletes, &pb.DeleteRangeRequest{Key: []byte("a")}, &pb.CompactionRequest{Revision: 3},
	} {
		expect(req, ErrCorrupt)
	}
	d.expect(all(), "", false, 0) // reads are served
	raise(pb.AlarmType_CORRUPT, pb.AlarmRequest_DEACTIVATE)
	expect(put, ErrNoSpace)
	raise(pb.AlarmType_NOSPACE, pb.AlarmRequest_DEACTIVATE)
	expect(put, nil)

	// Lease commands are only checked here, not executed.
	raise(pb.AlarmType_NOSPACE, pb.AlarmRequest_ACTIVATE)
	if err := d.applier().checkAlarms(&command{op: opLeaseGrant, request: &pb.LeaseGrantRequest{}}); !errors.Is(err, ErrNoSpace) {
		t.Errorf("lease grant: %v, want %v", err, ErrNoSpace)
	}
	if err := d.applier().checkAlarms(&command{op: opLeaseRevoke}); err != nil {
		t.Errorf("lease expiry: %v", err)
	}
	raise(pb.AlarmType_CORRUPT, pb.AlarmRequest_ACTIVATE)
	if err := d.applier().checkAlarms(&command{op: opLeaseRevoke}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("lease expiry: %v, want %v", err, ErrCorrupt)
	}
}

func TestCost(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("key"), Value: []byte("value")}
	op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
	for _, c := range []struct {
		req  proto.Message
		want int64
	}{
		{put, 264},
		{&pb.LeaseGrantRequest{}, 64},
		{&pb.DeleteRangeRequest{Key: []byte("a")}, 0},
		{&pb.TxnRequest{Success: []*pb.RequestOp{op}, Failure: []*pb.RequestOp{op, op}}, 528},
		{&pb.TxnRequest{Success: []*pb.RequestOp{txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{op}}), deleteOp("a", "")}}, 264},
	} {
		if got := Cost(c.req); got != c.want {
			t.Errorf("%T %v costs %d, want %d", c.req, c.req, got, c.want)
		}
	}
}
