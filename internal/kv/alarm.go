package kv

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Alarms returns the raised alarms, sorted by kind and member. The caller must not
// modify them. The list is empty while the store is not open.
func (s *Store) Alarms() []*pb.AlarmMember {
	if l := s.alarms.Load(); l != nil {
		return *l
	}
	return nil
}

// loadAlarms reads the alarms of a database that is being opened.
func (a *applier) loadAlarms(d *engine.Database) error {
	alarms, err := readAlarms(d.DB)
	a.store.alarms.Store(&alarms)
	return err
}

func readAlarms(r pebble.Reader) ([]*pb.AlarmMember, error) {
	stored, _, err := engine.Get(r, mvcc.AlarmsKey())
	if err != nil {
		return nil, err
	}
	var list pb.AlarmResponse
	if err := proto.Unmarshal(stored, &list); err != nil {
		return nil, fmt.Errorf("damaged store: can't decode the alarms: %w", err)
	}
	return list.Alarms, nil
}

// runAlarm raises, clears or lists alarms. As in etcd, the response lists a raised alarm
// even if it was active before, and is empty if an alarm to be cleared was not active.
func (a *applier) runAlarm(r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	raised := a.store.Alarms()
	next := alarmsAfter(raised, r)
	resp := &pb.AlarmResponse{Header: a.header()}
	switch action := r.GetAction(); {
	case action == pb.AlarmRequest_GET:
		for _, m := range raised {
			if r.GetAlarm() == pb.AlarmType_NONE || r.GetAlarm() == m.GetAlarm() {
				resp.Alarms = append(resp.Alarms, m)
			}
		}
	case action == pb.AlarmRequest_ACTIVATE && r.GetAlarm() != pb.AlarmType_NONE, len(next) < len(raised):
		resp.Alarms = []*pb.AlarmMember{{MemberID: r.GetMemberID(), Alarm: r.GetAlarm()}}
	}
	if len(next) == len(raised) {
		return resp, nil
	}
	return resp, a.setAlarms(next)
}

// alarmsAfter returns the list of active alarms that results from applying r. It does not modify its arguments.
func alarmsAfter(raised []*pb.AlarmMember, r *pb.AlarmRequest) []*pb.AlarmMember {
	alarm := &pb.AlarmMember{MemberID: r.GetMemberID(), Alarm: r.GetAlarm()}
	at, isRaised := slices.BinarySearchFunc(raised, alarm, byKindAndMember)
	switch action := r.GetAction(); {
	case action == pb.AlarmRequest_ACTIVATE && r.GetAlarm() != pb.AlarmType_NONE && !isRaised:
		return slices.Insert(slices.Clone(raised), at, alarm)
	case action == pb.AlarmRequest_DEACTIVATE && isRaised:
		return slices.Delete(slices.Clone(raised), at, at+1)
	}
	return raised
}

func hasAlarm(raised []*pb.AlarmMember, kind pb.AlarmType) bool {
	return slices.ContainsFunc(raised, func(m *pb.AlarmMember) bool { return m.GetAlarm() == kind })
}

func (a *applier) setAlarms(list []*pb.AlarmMember) error {
	stored, err := proto.MarshalOptions{Deterministic: true}.Marshal(&pb.AlarmResponse{Alarms: list})
	if err != nil {
		return fmt.Errorf("encode alarms: %w", err)
	}
	old := a.store.alarms.Load()
	a.unversioned.onRollback(func() { a.store.alarms.Store(old) })
	a.setUnversioned(mvcc.AlarmsKey(), stored)
	a.store.alarms.Store(&list)
	return nil
}

func byKindAndMember(a, b *pb.AlarmMember) int {
	return cmp.Or(cmp.Compare(a.GetAlarm(), b.GetAlarm()), cmp.Compare(a.GetMemberID(), b.GetMemberID()))
}

// checkAlarms returns an error if an alarm of any member forbids the command. CORRUPT
// forbids all writes. NOSPACE forbids writes that need space; deletes, compactions and
// lease revocations remain possible, since they free space. All members decide alike,
// because alarms are raised and cleared through the log. As in etcd (apply/capped.go,
// apply/corrupt.go), a transaction counts as a put if either branch may put, and reads
// are served.
func (a *applier) checkAlarms(c *command) error {
	raised := a.store.Alarms()
	if len(raised) == 0 {
		return nil
	}
	switch c.op {
	case opPut, opDeleteRange, opTxn, opCompaction, opLeaseGrant, opLeaseRevoke:
		if hasAlarm(raised, pb.AlarmType_CORRUPT) {
			return ErrCorrupt
		}
	}
	if needsSpace := c.op == opPut || Cost(c.request) > 0; needsSpace && hasAlarm(raised, pb.AlarmType_NOSPACE) {
		return ErrNoSpace
	}
	return nil
}

// Estimated storage overhead in bytes, per lease and per key-value pair. The values match etcd's.
const (
	leaseOverhead = 64
	kvOverhead    = 256
)

// Cost estimates how many bytes a request may add to the store, and returns 0 for
// requests that add none, such as deletes. For a transaction it returns the cost of
// the more expensive branch.
func Cost(req proto.Message) int64 {
	switch r := req.(type) {
	case *pb.PutRequest:
		return kvOverhead + int64(len(r.GetKey())+len(r.GetValue()))
	case *pb.LeaseGrantRequest:
		return leaseOverhead
	case *pb.TxnRequest:
		return max(costOf(r.GetSuccess()), costOf(r.GetFailure()))
	}
	return 0
}

func costOf(ops []*pb.RequestOp) (sum int64) {
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil {
			sum += Cost(p)
		}
		if t := op.GetRequestTxn(); t != nil {
			sum += Cost(t)
		}
	}
	return sum
}
