package differential

import (
	"bytes"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// kvProgram uses the KV service.
func kvProgram(g *gen) program {
	var steps []Step
	if g.many = g.one(4); g.many {
		steps = append(steps, g.putMany())
	}
	steps = append(steps, g.alarmed()...)
	for range 10 + g.IntN(60) {
		steps = append(steps, g.kvStep())
	}
	return program{steps: steps}
}

// alarmed raises an alarm in some programs, so that most later requests are
// refused.
func (g *gen) alarmed() []Step {
	if !g.one(12) {
		return nil
	}
	return []Step{{Method: "Maintenance/Alarm", Req: &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, MemberID: selfID, Alarm: pick(g, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT),
	}}}
}

// putMany puts all additional keys in one transaction. Many get the same value.
func (g *gen) putMany() Step {
	g.writes++
	t := &pb.TxnRequest{}
	for _, i := range g.Perm(manyKeys) {
		put := &pb.PutRequest{Key: manyKey(i), Value: g.value()}
		t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
	}
	return Step{Method: "KV/Txn", Req: t}
}

func (g *gen) kvStep() Step {
	switch n := g.IntN(100); {
	case n < 30:
		return Step{Method: "KV/Range", Req: g.rangeRequest()}
	case n < 36:
		return Step{Method: "KV/RangeStream", Req: g.rangeRequest()}
	case n < 62:
		g.writes++
		return Step{Method: "KV/Put", Req: g.put()}
	case n < 72:
		g.writes++
		return Step{Method: "KV/DeleteRange", Req: g.deleteRange()}
	case n < 96:
		g.writes++
		return Step{Method: "KV/Txn", Req: g.safeTxn()}
	default:
		return Step{Method: "KV/Compact", Req: &pb.CompactionRequest{Revision: g.compactRevision(), Physical: g.one(2)}}
	}
}

// compactRevision mostly returns an old revision, because later steps need the
// history.
func (g *gen) compactRevision() int64 {
	if g.one(4) {
		return g.sometimes(2)
	}
	return 1 + g.Int64N(g.writes/2+1)
}

func (g *gen) rangeRequest() *pb.RangeRequest {
	key := g.key()
	r := &pb.RangeRequest{Key: key, RangeEnd: g.end(key), Revision: g.sometimes(3)}
	if g.one(3) {
		r.Limit = pick[int64](g, 1, 1, 2, 3, 100, -1)
	}
	if g.one(3) {
		r.SortOrder = pick(g, pb.RangeRequest_NONE, pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND)
		r.SortTarget = pb.RangeRequest_SortTarget(g.IntN(5))
	}
	if g.one(80) {
		r.SortOrder = 7
	}
	if g.one(80) {
		r.SortTarget = -1
	}
	r.Serializable = g.one(3)
	r.KeysOnly = g.one(6)
	r.CountOnly = g.one(8)
	if g.one(4) {
		r.MinModRevision, r.MaxModRevision = g.sometimes(2), g.sometimes(2)
		r.MinCreateRevision, r.MaxCreateRevision = g.sometimes(2), g.sometimes(2)
	}
	return r
}

func (g *gen) put() *pb.PutRequest {
	p := &pb.PutRequest{Key: g.key(), PrevKv: g.one(3)}
	p.IgnoreValue, p.IgnoreLease = g.one(7), g.one(7)
	if !p.IgnoreValue || g.one(10) {
		p.Value = g.value()
	}
	if g.lease && (!p.IgnoreLease && g.one(2) || g.one(30)) {
		p.Lease = g.leaseID()
	}
	return p
}

func (g *gen) deleteRange() *pb.DeleteRangeRequest {
	key := g.key()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: g.end(key), PrevKv: g.one(2)}
}

// safeTxn returns a transaction that doesn't stop etcd.
func (g *gen) safeTxn() *pb.TxnRequest {
	for {
		if t := g.txn(3); !stopsEtcd(t) {
			return t
		}
	}
}

// stopsEtcd reports whether the transaction may make etcd 3.7 panic, now and at
// each later start. Such a transaction deletes all keys from some key on and puts a
// key of that range, which etcd's check for duplicate keys overlooks. If the put
// takes the value or lease from the old key, etcd panics at once. Otherwise a
// compaction loses the new key, and the next read of it makes etcd panic.
// deleted_test.go tests what muster does.
func stopsEtcd(t *pb.TxnRequest) bool {
	var deletes, puts [][]byte
	eachOp(t, func(op *pb.RequestOp) {
		if d := op.GetRequestDeleteRange(); d != nil && bytes.Equal(d.GetRangeEnd(), []byte{0}) {
			deletes = append(deletes, d.GetKey())
		}
		if p := op.GetRequestPut(); p != nil {
			puts = append(puts, p.GetKey())
		}
	})
	for _, from := range deletes {
		if slices.ContainsFunc(puts, func(key []byte) bool { return bytes.Compare(key, from) >= 0 }) {
			return true
		}
	}
	return false
}

func eachOp(t *pb.TxnRequest, do func(*pb.RequestOp)) {
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			do(op)
			if n := op.GetRequestTxn(); n != nil {
				eachOp(n, do)
			}
		}
	}
}

// txn returns a transaction with nested transactions, at most depth levels deep.
func (g *gen) txn(depth int) *pb.TxnRequest {
	t := &pb.TxnRequest{}
	for range g.IntN(3) {
		t.Compare = append(t.Compare, g.compare())
	}
	t.Success, t.Failure = g.ops(depth), g.ops(depth)
	if g.one(80) { // at the limit, and beyond
		for n := 126 + g.IntN(5); len(t.Success) < n; {
			t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}})
		}
	}
	return t
}

func (g *gen) ops(depth int) []*pb.RequestOp {
	var ops []*pb.RequestOp
	for range g.IntN(4) {
		ops = append(ops, g.op(depth))
	}
	return ops
}

func (g *gen) op(depth int) *pb.RequestOp {
	switch n := g.IntN(40); {
	case n == 0:
		return &pb.RequestOp{}
	case n < 12:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: g.rangeRequest()}}
	case n < 26:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: g.put()}}
	case n < 34 || depth == 0:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: g.deleteRange()}}
	default:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: g.txn(depth - 1)}}
	}
}

func (g *gen) compare() *pb.Compare {
	key := g.key()
	c := &pb.Compare{Key: key, Result: pb.Compare_CompareResult(g.IntN(4))}
	if g.one(3) {
		c.RangeEnd = g.end(key)
	}
	c.Target = pb.Compare_CompareTarget(g.IntN(5))
	of := c.Target
	if g.one(20) {
		of = pb.Compare_CompareTarget(g.IntN(6)) // another field than the target's, or none
	}
	switch of {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: int64(g.IntN(4))}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: g.sometimes(2)}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: g.sometimes(2)}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: g.value()}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: g.leaseID()}
	}
	if g.one(60) {
		c.Target, c.Result = 9, 9
	}
	return c
}

// fewOps and fewBytes are limits so low that programs are at them all the time.
const (
	fewOps   = 5
	fewBytes = 4000
)

// opsProgram sends transactions with about as many operations as the limit allows,
// in each list and in nested transactions.
func opsProgram(g *gen) program {
	var prog program
	for range 20 + g.IntN(30) {
		step := Step{Method: "KV/Txn", Req: g.wideTxn(3)}
		if g.one(4) {
			step = g.asJSON(step)
		}
		prog.steps = append(prog.steps, step)
	}
	return prog
}

// wideTxn returns a transaction with nested transactions, at most depth levels deep.
func (g *gen) wideTxn(depth int) *pb.TxnRequest {
	t := &pb.TxnRequest{}
	for range g.width() {
		key := g.key()
		if len(key) == 0 && !g.one(10) {
			key = []byte("a")
		}
		t.Compare = append(t.Compare, &pb.Compare{Key: key, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{Version: -g.Int64N(2)}})
	}
	for _, ops := range []*[]*pb.RequestOp{&t.Success, &t.Failure} {
		for range g.width() {
			*ops = append(*ops, g.wideOp(depth))
		}
	}
	return t
}

func (g *gen) width() int { return pick(g, 0, 0, 1, 1, 2, 3, fewOps-1, fewOps, fewOps, fewOps+1) }

func (g *gen) wideOp(depth int) *pb.RequestOp {
	switch n := g.IntN(12); {
	case n == 0:
		return &pb.RequestOp{}
	case n < 4:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a"), CountOnly: true}}}
	case n < 6 && depth > 0:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: g.wideTxn(depth - 1)}}
	default: // no key is put twice
		g.writes++
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "w%d", g.writes)}}}
	}
}

const (
	crowd      = 3000 // keys; some of them are put, and deleted, more than once
	crowdBatch = 120  // of them in a transaction, which may have 128
)

func crowdKey(i int) []byte { return fmt.Appendf(nil, "crowd/%02d/%02d", i/100, i%100) }

// manyProgram reads and deletes large parts of many keys.
func manyProgram(g *gen) program {
	var steps []Step
	for keys := g.Perm(crowd); len(keys) > 0; {
		n := min(crowdBatch, len(keys))
		t := &pb.TxnRequest{}
		for _, i := range keys[:n] {
			put := &pb.PutRequest{Key: crowdKey(i), Value: fmt.Append(nil, g.IntN(50))}
			t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		keys = keys[n:]
		g.writes++
		steps = append(steps, Step{Method: "KV/Txn", Req: t})
	}
	for range 25 {
		steps = append(steps, g.manyStep())
	}
	return program{steps: steps}
}

func (g *gen) manyStep() Step {
	from := crowdKey(g.IntN(crowd))
	end := pick(g, []byte{0}, []byte("crowd0"), crowdKey(g.IntN(crowd)))
	switch n := g.IntN(20); {
	case n < 10:
		r := g.rangeRequest()
		r.Key, r.RangeEnd = from, end
		if r.Limit > 0 {
			r.Limit = 1 + g.Int64N(crowd)
		}
		return Step{Method: pick(g, "KV/Range", "KV/Range", "KV/RangeStream"), Req: r}
	case n < 13:
		g.writes++
		return Step{Method: "KV/DeleteRange", Req: &pb.DeleteRangeRequest{Key: from, RangeEnd: crowdKey(g.IntN(crowd)), PrevKv: g.one(2)}}
	case n < 15:
		return Step{Method: "KV/Compact", Req: &pb.CompactionRequest{Revision: g.compactRevision(), Physical: g.one(2)}}
	case n < 17: // a comparison of all
		c := g.compare()
		c.Key, c.RangeEnd = from, end
		read := &pb.RangeRequest{Key: from, RangeEnd: end, CountOnly: true}
		return Step{Method: "KV/Txn", Req: &pb.TxnRequest{Compare: []*pb.Compare{c}, Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestRange{RequestRange: read}}}}}
	default:
		g.writes++
		return Step{Method: "KV/Put", Req: &pb.PutRequest{Key: from, Value: g.value(), PrevKv: true}}
	}
}

// maxRequest is the default limit for the size of a request, in bytes.
const maxRequest = 1536 << 10

// sizeProgram puts values that are so large that few fit into a response, or that
// the server refuses them. It also watches them from old revisions.
func sizeProgram(g *gen) program {
	prog := program{}
	for range 6 + g.IntN(8) {
		g.writes++
		prog.steps = append(prog.steps, Step{Method: "KV/Put", Req: &pb.PutRequest{Key: g.key(), Value: g.large()}})
	}
	for range 3 {
		create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: g.revision(), Fragment: true, PrevKv: g.one(2)}
		prog.steps = append(prog.steps, Step{Method: syncMethod}, Step{Method: watchMethod, Stream: g.IntN(maxStreams), Req: &pb.WatchRequest{
			RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}})
	}
	for range 5 {
		prog.steps = append(prog.steps, g.sizeStep())
	}
	return prog
}

func (g *gen) sizeStep() Step {
	switch g.IntN(4) {
	case 0:
		return Step{Method: "KV/Put", Req: &pb.PutRequest{Key: g.key(), Value: g.large(), PrevKv: g.one(2)}}
	case 1:
		return Step{Method: "KV/DeleteRange", Req: g.deleteRange()}
	case 2:
		return Step{Method: "KV/Range", Req: g.rangeRequest()}
	default:
		t := &pb.TxnRequest{}
		for range 1 + g.IntN(3) {
			put := &pb.PutRequest{Key: g.key(), Value: g.large()}
			t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		return Step{Method: "KV/Txn", Req: t}
	}
}

// large returns a value whose size is not too close to the limit, because the exact
// size of a request depends on the server.
func (g *gen) large() []byte {
	n := pick(g, 300<<10, 700<<10, maxRequest-1000, maxRequest+1000, maxRequest+(512<<10)-1000, maxRequest+(512<<10)+1000, 4<<20)
	return bytes.Repeat([]byte("large..."), n/8)
}
