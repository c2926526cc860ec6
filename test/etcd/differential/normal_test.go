package differential

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// incidental are fields with values that differ between members of the same system.
// Only their presence is compared.
var incidental = map[protoreflect.Name]bool{
	"cluster_id": true, "member_id": true, "raft_term": true,
}

// normalLeases sorts leases where their order is random. It normally follows from
// their expiry, but a restart extends all leases, and followers of etcd don't know
// the expiry.
func (s *session) normalLeases(r *pb.LeaseLeasesResponse) {
	if s.again || len(s.selves) > 1 {
		slices.SortFunc(r.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	}
}

// passed is a time in seconds that is longer than any program takes and shorter
// than any lease.
const passed = 100

// normal returns an answer without values that differ by chance, with revisions
// counted from the start of the program.
func (s *session) normal(step Step, a Answer) Answer {
	if len(a.Messages) > 0 && step.Method == "KV/RangeStream" {
		a.Messages = []proto.Message{joined(a.Messages)}
	}
	if len(a.Messages) > 0 && step.Method == "Maintenance/Snapshot" {
		a.Messages = []proto.Message{snapshotOf(a.Messages)}
	}
	out := Answer{Meta: a.Meta}
	if a.Err != nil {
		st := status.Convert(a.Err)
		// protobuf-go writes its errors with one kind of blank or another, so that
		// nobody relies on them.
		out.Err = fmt.Errorf("%s: %s", st.Code(), strings.ReplaceAll(st.Message(), "\u00a0", " "))
		if d := st.Proto().GetDetails(); len(d) > 0 {
			out.Err = fmt.Errorf("%w %v", out.Err, d)
		}
	}
	for _, m := range a.Messages {
		m = shift(m, -s.base)
		visit(m.ProtoReflect(), func(m protoreflect.Message, f protoreflect.FieldDescriptor) {
			if incidental[f.Name()] {
				m.Set(f, protoreflect.ValueOfUint64(1))
			}
		})
		members := membersOf(m)
		if !slices.IsSortedFunc(members, byID) {
			out.Meta += " (members not in the order of their IDs)"
		}
		s.symbolic(m.ProtoReflect())
		normalMembers(members)
		switch r := m.(type) {
		case *pb.LeaseTimeToLiveResponse:
			for i, key := range r.Keys {
				r.Keys[i] = s.keyOf(key)
			}
			normalLease(r)
		case *pb.LeaseLeasesResponse:
			s.normalLeases(r)
		case *pb.AlarmResponse:
			normalAlarms(r.Alarms)
		case *pb.StatusResponse:
			normalStatus(r)
			if len(s.selves) > 1 {
				r.Leader = set(r.Leader)
			}
		case *pb.HashResponse:
			r.Hash = set(r.Hash) // of the file, in etcd
		case *pb.MemberAddResponse:
			normalMembers([]*pb.Member{r.Member})
		}
		out.Messages = append(out.Messages, m)
	}
	return out
}

// joined returns the parts of a RangeStream response as one. The size of the parts
// may differ.
func joined(parts []proto.Message) proto.Message {
	whole := &pb.RangeResponse{}
	for _, p := range parts {
		r := p.(*pb.RangeStreamResponse).GetRangeResponse()
		whole.Kvs = append(whole.Kvs, r.GetKvs()...)
		if r.GetHeader() != nil {
			whole.Header = r.GetHeader()
		}
		whole.More, whole.Count = r.GetMore(), r.GetCount()
	}
	return &pb.RangeStreamResponse{RangeResponse: whole}
}

// snapshotOf returns what is compared of a snapshot: its presence, completeness and
// version. The formats differ.
func snapshotOf(parts []proto.Message) proto.Message {
	first, last := parts[0].(*pb.SnapshotResponse), parts[len(parts)-1].(*pb.SnapshotResponse)
	whole := &pb.SnapshotResponse{Header: first.Header, Version: first.Version, RemainingBytes: last.RemainingBytes}
	for _, p := range parts {
		if len(p.(*pb.SnapshotResponse).Blob) > 0 {
			whole.Blob = []byte("some")
		}
	}
	return whole
}

// normalLease ignores the time that has passed, and sorts the keys, which etcd
// keeps in a map.
func normalLease(r *pb.LeaseTimeToLiveResponse) {
	if r.TTL > 0 && r.GrantedTTL-r.TTL < passed {
		r.TTL = r.GrantedTTL
	}
	slices.SortFunc(r.Keys, bytes.Compare)
}

var alarmOf = regexp.MustCompile(`memberID:\d+ +`)

// normalStatus compares only whether sizes and indexes are zero. It replaces the
// member's ID in the errors.
func normalStatus(r *pb.StatusResponse) {
	slices.Sort(r.Errors)
	for i, e := range r.Errors {
		r.Errors[i] = alarmOf.ReplaceAllString(e, "memberID:1 ")
	}
	r.DbSize, r.DbSizeInUse = set(r.DbSize), set(r.DbSizeInUse)
	r.RaftIndex, r.RaftAppliedIndex, r.RaftTerm = set(r.RaftIndex), set(r.RaftAppliedIndex), set(r.RaftTerm)
}

// normalAlarms sorts alarms, which etcd keeps in a map.
func normalAlarms(as []*pb.AlarmMember) {
	slices.SortFunc(as, func(a, b *pb.AlarmMember) int {
		return cmp.Or(cmp.Compare(a.MemberID, b.MemberID), cmp.Compare(a.Alarm, b.Alarm))
	})
}

func set[N int64 | uint64 | uint32](n N) N { return min(max(n, 0), 1) }

var port = regexp.MustCompile(`:[0-9]{5}$`)

// membersOf returns the members in an answer, or nil.
func membersOf(m proto.Message) []*pb.Member {
	if r, ok := m.(interface{ GetMembers() []*pb.Member }); ok {
		return r.GetMembers()
	}
	return nil
}

func byID(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) }

// normalMembers sorts members in the order in which they were added, and hides the
// ports.
func normalMembers(ms []*pb.Member) {
	slices.SortFunc(ms, byID)
	for _, m := range ms {
		for _, urls := range [][]string{m.PeerURLs, m.ClientURLs} {
			for i, u := range urls {
				urls[i] = port.ReplaceAllString(u, ":port")
			}
		}
	}
}

// revisionFields are the fields that hold a revision, in requests and responses.
var revisionFields = map[protoreflect.Name]bool{
	"revision": true, "create_revision": true, "mod_revision": true, "compact_revision": true,
	"start_revision": true, "rev": true, "hash_revision": true,
	"min_mod_revision": true, "max_mod_revision": true,
	"min_create_revision": true, "max_create_revision": true,
}

// farOff is larger than the revision of any store.
const farOff = 1 << 61

// shift returns a copy of m with the given offset added to every revision that is positive
// and not far off.
func shift(m proto.Message, by int64) proto.Message {
	out := proto.Clone(m)
	visit(out.ProtoReflect(), func(m protoreflect.Message, f protoreflect.FieldDescriptor) {
		if v := m.Get(f); revisionFields[f.Name()] && v.Int() > 0 && v.Int() < farOff {
			m.Set(f, protoreflect.ValueOfInt64(v.Int()+by))
		}
	})
	return out
}

// visit calls do for every set field that is not a message, in m and in the
// messages within.
func visit(m protoreflect.Message, do func(protoreflect.Message, protoreflect.FieldDescriptor)) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap():
		case f.IsList() && f.Message() != nil:
			for i := range v.List().Len() {
				visit(v.List().Get(i).Message(), do)
			}
		case f.IsList():
		case f.Message() != nil:
			visit(v.Message(), do)
		default:
			do(m, f)
		}
		return true
	})
}

// revisionName reports whether the field with this name holds a revision.
func revisionName(name string) bool { return revisionFields[protoreflect.Name(name)] }
