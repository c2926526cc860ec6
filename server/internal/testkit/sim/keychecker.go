package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/history"
)

// keyChecker checks the etcd-compatible stores against a simple model that shares
// no code with package kv. It also checks what clients were told about their
// leases.
type keyChecker struct {
	w         *World
	now       *history.Etcd
	events    []history.Event   // of all revisions, in order
	own       []history.Request // requests that came from no client
	term, seq uint64            // term and sequence number of the last lease checkpoint
	noted     map[int64]int64   // remaining seconds of leases, from checkpoints
	ended     map[int64]instant // when leases expired
	until     map[int64]instant // until when leases must last, according to what clients were told
	revoked   map[int64]bool    // leases whose clients were told that they are revoked
}

func newKeyChecker(w *World) keyChecker {
	return keyChecker{w: w, now: history.NewEtcd(), noted: map[int64]int64{}, ended: map[int64]instant{}, until: map[int64]instant{}, revoked: map[int64]bool{}}
}

// The opcodes of package kv: the first byte of each command. They are stored on disk, so
// they never change.
const (
	opPut = 1 + iota
	opDeleteRange
	opTxn
	opCompaction
	opLeaseGrant
	opLeaseRevoke
	opLeaseCheckpoint
)

// commit applies the next committed command to the model, and returns its operation number and expected response.
func (t *keyChecker) commit(index uint64, b []byte) (op int, answer string) {
	op, cmd := readCommand(b)
	if cmd[0] == opLeaseCheckpoint {
		return op, t.note(cmd[1:])
	}
	r, term := decode(cmd)
	if r == nil {
		t.w.fail("entry %d: %x is no command", index, cmd)
		return op, ""
	}
	if revoke, ok := r.(*pb.LeaseRevokeRequest); ok && term != 0 {
		if term != t.term {
			t.w.saw(expiryTooLate)
			return op, history.Answer(nil, kv.ErrLeaseTerm)
		}
		t.expire(revoke.GetID())
		answer = t.do(r)
		t.own = append(t.own, history.Request{ID: -int(index), Client: -1, What: r, Call: t.w.stamp(), Return: t.w.stamp(), Fate: history.Happened, Answer: answer})
		return op, answer
	}
	return op, t.do(r)
}

func (t *keyChecker) do(r proto.Message) string {
	next, answer := t.now.Do(r)
	if next.Rev != t.now.Rev {
		t.events = append(t.events, next.Events()...)
	}
	maps.DeleteFunc(t.noted, func(id, _ int64) bool { return next.TTL(id) == 0 })
	t.now = next
	return answer
}

// decode returns the request encoded in cmd, or nil if cmd is invalid. If cmd revokes an
// expired lease, term is the term of the leader that proposed it; otherwise term is 0.
func decode(cmd []byte) (r proto.Message, term uint64) {
	body := cmd[1:]
	switch cmd[0] {
	case opPut:
		r = &pb.PutRequest{}
	case opDeleteRange:
		r = &pb.DeleteRangeRequest{}
	case opTxn:
		r = &pb.TxnRequest{}
	case opCompaction:
		r = &pb.CompactionRequest{}
	case opLeaseGrant:
		r = &pb.LeaseGrantRequest{}
	case opLeaseRevoke:
		r = &pb.LeaseRevokeRequest{}
		term, body = binary.BigEndian.Uint64(body), body[8:]
	default:
		return nil, 0
	}
	if proto.Unmarshal(body, r) != nil {
		return nil, 0
	}
	return r, term
}

// note applies a lease checkpoint command, which records remaining TTLs, to the model. It
// returns the expected response.
func (t *keyChecker) note(body []byte) string {
	term, seq := binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	var r pb.LeaseCheckpointRequest
	if err := proto.Unmarshal(body[16:], &r); err != nil {
		t.w.fail("a note of leases: %v", err)
	}
	if term < t.term || term == t.term && seq <= t.seq {
		return history.Answer(nil, kv.ErrLeaseTerm)
	}
	if term > t.term {
		t.w.saw(leasesTakenOver)
	}
	t.term, t.seq = term, seq
	for _, c := range r.GetCheckpoints() {
		if t.now.TTL(c.GetID()) == 0 {
			continue
		}
		if delete(t.noted, c.GetID()); c.GetRemaining_TTL() > 0 {
			t.noted[c.GetID()] = c.GetRemaining_TTL()
			t.w.saw(leaseCheckpointed)
		}
	}
	return fmt.Sprintf("@%d noted", t.now.Rev)
}

// expire records that a lease has expired.
func (t *keyChecker) expire(id int64) {
	if t.now.TTL(id) == 0 {
		return
	}
	t.w.saw(leaseEnded)
	t.ended[id] = t.w.now
	t.checkLeaseTime(id)
}

// promised records that a client was promised ttl seconds for its lease, in response to a request sent at the given
// time.
func (t *keyChecker) promised(id int64, asked instant, ttl int64) {
	t.until[id] = max(t.until[id], asked+instant(float64(ttl)*float64(second)*(1-drift)))
	t.checkLeaseTime(id)
}

// checkLeaseTime checks that a lease did not expire earlier than its client was
// told.
func (t *keyChecker) checkLeaseTime(id int64) {
	if at, gone := t.ended[id]; gone && at < t.until[id] {
		t.w.fail("lease %x ended at %d ms, but its client was told that it lasts until %d ms", id, at/millisecond, t.until[id]/millisecond)
	}
}

// checkRead checks the response to a read. A linearizable read must not be older
// than the last commit before it was sent.
func (t *keyChecker) checkRead(a *attempt, r *pb.RangeRequest, resp *pb.RangeResponse, err error) {
	rev, at := resp.GetHeader().GetRevision(), r.GetRevision()
	switch {
	case errors.Is(err, kv.ErrCompacted) && at > 0 && at < t.now.Compacted, errors.Is(err, kv.ErrFutureRev) && at > a.since:
		return
	case err != nil:
		t.w.fail("%s: read %v: %v", a.p, r, err)
	case rev < a.since:
		t.w.fail("%s: %s is of revision %d, but %d was committed before it was asked for", a.p, a.answer, rev, a.since)
	case a.answer != t.now.Read(r, rev):
		t.w.fail("%s: read %v: %s, want %s", a.p, r, a.answer, t.now.Read(r, rev))
	case at > 0 && at < rev:
		t.w.saw(pastRead)
	}
}
