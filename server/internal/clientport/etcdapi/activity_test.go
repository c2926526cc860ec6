package etcdapi

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/service/top"
)

// idleSource has no leases, and no requests in flight.
type idleSource struct{}

func (idleSource) HasLease(int64) bool                  { return false }
func (idleSource) EachInFlight(func(top.Client, int64)) {}

func TestOnlyTheBranchThatHasRunWritesHistory(t *testing.T) {
	put := func(value string) []*pb.RequestOp {
		return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: []byte(value)}}}}
	}
	resp := &pb.TxnResponse{Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{}}}}}
	var e top.Entry
	addRequest(&e, &pb.TxnRequest{Success: put("123456789"), Failure: put("12")}, resp, 0)
	if want := (top.Amounts{top.Writes: 2, top.Bytes: 13, top.History: 3}); e.Amounts != want || e.Key != "k" {
		t.Errorf("got %+v, want %v", e, want)
	}
}

func TestComparedValuesAndKeysOfLeasesCountAsBytes(t *testing.T) {
	var e top.Entry
	addRequest(&e, &pb.TxnRequest{Compare: []*pb.Compare{{TargetUnion: &pb.Compare_Value{Value: []byte("123")}}}}, nil, 0)
	if n := responseBytes(&pb.LeaseTimeToLiveResponse{Keys: [][]byte{[]byte("ab")}}); n != 2 || e.Amounts[top.Bytes] != 3 {
		t.Errorf("counted %d bytes of keys and %v of values, want 2 and 3", n, e.Amounts[top.Bytes])
	}
}
