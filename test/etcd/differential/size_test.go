package differential

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestRequestSize compares the request size limits with etcd's. It leaves a margin, because
// the overhead per request differs between the servers.
func TestRequestSize(t *testing.T) {
	const limit = 3 << 19
	p := newPair(t, kindOf(t), 1)
	var prog program
	for _, size := range []int{limit - 600, limit + 100, limit + 400<<10, limit + 600<<10} {
		value := make([]byte, size)
		put := &pb.PutRequest{Key: []byte("a"), Value: value}
		prog.steps = append(prog.steps,
			Step{Method: "KV/Put", Req: put},
			Step{Method: "KV/Txn", Req: &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}},
			Step{Method: "KV/Range", Req: &pb.RangeRequest{Key: value}},
			Step{Method: "KV/DeleteRange", Req: &pb.DeleteRangeRequest{Key: value}})
	}
	d, err := p.play(prog)
	if err != nil {
		t.Fatal(err)
	}
	if d != nil {
		t.Errorf("step %d, a %s: etcd: %.300s\n  muster: %.300s", d.at, prog.steps[d.at].Method, d.want, d.got)
	}
}
