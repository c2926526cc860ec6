package differential

import (
	"bytes"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Difference is an intended difference between muster and etcd.
// docs/from-etcd/compatibility.md lists the same differences with the same words.
type Difference struct {
	Name   string
	Reason string
	// Is tells whether two answers to a step, which are not equal, differ in
	// this alone.
	Is func(step Step, etcd, muster Answer) bool
	// Ends says that the two may differ in what they hold from there on, so
	// that the program is over.
	Ends bool
}

// Differences lists all allowed differences.
var Differences = []Difference{
	{
		Name:   "Deletes to the end of the keys, with a put",
		Reason: "A transaction that deletes from a key to the end (range_end \"\\0\") and puts a key of that range with ignore_value or ignore_lease makes etcd 3.7 panic, and panic again at each start. muster responds \"key not found\" and changes nothing. If the put has a value, both apply it, but after a compaction etcd loses the value and panics at the next read. The tests don't send this to etcd.",
	},
	{
		Name:   "Unknown alarm actions",
		Reason: "An unknown action in Maintenance.Alarm makes etcd 3.7 panic. muster refuses it. The tests don't send this to etcd.",
	},
	{
		Name:   "Long names",
		Reason: "The name of a user or role that is longer than 32 KiB stops etcd 3.7 for good, because bbolt takes no such keys. muster accepts it. The tests don't send this to etcd.",
	},
	{
		Name:   "Hashes",
		Reason: "Maintenance.HashKV and Hash are equal on all members of a muster cluster that hold the same data, but differ from etcd's values, because the data is stored differently. HashKV at a negative revision returns the current hash, and etcd's returns the hash of nothing. At a compacted revision etcd may return the hash and compact_revision that it stored at that compaction; muster returns current ones.",
		Is:     differInHash,
	},
	{
		Name:   "Status",
		Reason: "Without a quota, dbSizeQuota in Maintenance.Status is the size for which the member's disk has room; etcd has a default of 2 GiB. Without a leader, the errors in Status also say what the member waits for.",
		Is: func(_ Step, etcd, muster Answer) bool {
			if len(etcd.Messages) != 1 || len(muster.Messages) != 1 {
				return false
			}
			want, ok1 := etcd.Messages[0].(*pb.StatusResponse)
			got, ok2 := muster.Messages[0].(*pb.StatusResponse)
			if !ok1 || !ok2 {
				return false
			}
			want, got = proto.CloneOf(want), proto.CloneOf(got)
			if got.DbSizeQuota > 0 {
				got.DbSizeQuota = want.DbSizeQuota
			}
			if got.Leader == 0 {
				got.Errors = slices.DeleteFunc(got.Errors, func(e string) bool { return !slices.Contains(want.Errors, e) })
			}
			return proto.Equal(want, got)
		},
	},
	{
		Name:   "Downgrade",
		Reason: "Maintenance.Downgrade to the previous minor version is refused as an invalid target, because muster has no such version.",
		Is: func(step Step, etcd, muster Answer) bool {
			return step.Method == "Maintenance/Downgrade" && etcd.Err == nil && muster.Err != nil &&
				muster.Err.Error() == "InvalidArgument: etcdserver: invalid downgrade target version"
		},
	},
	{
		Name:   "Timeouts in JSON",
		Reason: "etcd's JSON API responds 504 to a negative Grpc-Timeout header, and may do so for a timeout above 292 years. muster responds 400 to a negative timeout, and accepts a long one.",
		Is: func(step Step, etcd, muster Answer) bool {
			if step.JSON == nil || len(step.Meta) != 2 || step.Meta[0] != "timeout" || etcd.status() != "504" {
				return false
			}
			want := map[string]string{"-1S": "400", "99999999H": "200", "999999999H": "200"}[step.Meta[1]]
			return want != "" && muster.status() == want
		},
	},
	{
		Name:   "Without a leader",
		Reason: "If a member finds no leader within the request timeout, muster responds \"etcdserver: no leader\" (Unavailable), which means that the request did not happen. etcd responds DeadlineExceeded, \"etcdserver: request timed out\" or, for membership changes, \"etcdserver: unhealthy cluster\". For MoveLeader etcd responds \"not leader\".",
		Is: func(_ Step, etcd, muster Answer) bool {
			if etcd.Err == nil || muster.Err == nil {
				return false
			}
			code, is := strings.CutSuffix(muster.Err.Error(), ": etcdserver: no leader")
			switch etcd.Err.Error() {
			case "DeadlineExceeded: context deadline exceeded", "Unavailable: etcdserver: request timed out",
				"Unavailable: etcdserver: unhealthy cluster", "FailedPrecondition: etcdserver: not leader":
				return is && code == "Unavailable"
			case "Unknown: etcdserver: request timed out": // by Election, which knows no codes
				return is && code == "Unknown"
			}
			return false
		},
	},
	{
		Name:   "Options of RangeStream",
		Reason: "etcd responds Unimplemented to a RangeStream with a sort order or with limits on revisions, and with only a sort target it sorts each message by itself. muster supports all options of Range.",
		Is: func(step Step, etcd, _ Answer) bool {
			r, stream := step.Req.(*pb.RangeRequest)
			if !stream || step.Method != "KV/RangeStream" {
				return false
			}
			if etcd.Err != nil {
				return strings.HasPrefix(etcd.Err.Error(), "Unimplemented: RangeStream does not support")
			}
			return r.SortTarget != pb.RangeRequest_KEY
		},
	},
	{
		Name:   "Requests for progress",
		Reason: "etcd ignores a WatchProgressRequest when a watch of the stream lags, starts in the future, or ended by compaction and was not cancelled. muster responds once all watches of the stream have received everything.",
		Is: func(_ Step, etcd, muster Answer) bool {
			if etcd.Err != nil || muster.Err != nil {
				return false
			}
			want, answeredByEtcd := withoutProgress(etcd.Messages)
			got, answered := withoutProgress(muster.Messages)
			return answeredByEtcd < answered && slices.EqualFunc(want, got, proto.Equal)
		},
	},
	{
		Name:   "Watches without a permission",
		Reason: "In etcd, a watch goes on after its caller has lost the permission, the password or the user, or after authentication was enabled. muster ends the stream with Unavailable. etcd's Go client then resumes the watches that are still permitted. A resumed watch fails if the client of 3.4 has connected before authentication was enabled. The tests close such streams first.",
	},
	{
		Name:   "Permission for an empty range",
		Reason: "A range that ends at or before its first key is empty. Whether a user may read it depends in etcd on the order in which permissions were granted. muster requires permission for the first key, which is etcd's result in most cases.",
		Is: func(step Step, etcd, muster Answer) bool {
			return step.Req != nil && namesNothing(step.Req) && denied(etcd) != denied(muster)
		},
		Ends: true,
	},
	{
		Name:   "Requests that can't be decoded",
		Reason: "gRPC refuses them with code Internal. The text depends on the release of gRPC: muster's says \"grpc: failed to unmarshal the received message\", etcd's \"grpc: error unmarshalling request\".",
		Is: func(_ Step, etcd, muster Answer) bool {
			if etcd.Err == nil || muster.Err == nil {
				return false
			}
			want, ok1 := strings.CutPrefix(etcd.Err.Error(), "Internal: grpc: error unmarshalling request: ")
			got, ok2 := strings.CutPrefix(muster.Err.Error(), "Internal: grpc: failed to unmarshal the received message: ")
			return ok1 && ok2 && want == got && len(muster.Messages) == len(etcd.Messages)
		},
	},
}

func differInHash(step Step, etcd, muster Answer) bool {
	if step.Method != "Maintenance/HashKV" || len(etcd.Messages) != 1 {
		return false
	}
	want, ok := etcd.Messages[0].(*pb.HashKVResponse)
	if !ok {
		return false
	}
	asked := want.HashRevision
	if muster.Err != nil {
		return asked > 0 && muster.Err.Error() == "OutOfRange: etcdserver: mvcc: required revision has been compacted"
	}
	got, ok := muster.Messages[0].(*pb.HashKVResponse)
	if !ok {
		return false
	}
	want, got = proto.CloneOf(want), proto.CloneOf(got)
	want.Hash, got.Hash = set(want.Hash), set(got.Hash)
	if asked < 0 {
		want.HashRevision = got.HashRevision
	}
	if asked == got.CompactRevision {
		want.CompactRevision = got.CompactRevision
	}
	return proto.Equal(want, got)
}

// withoutProgress returns the messages without responses to progress requests, and
// the number of those.
func withoutProgress(in []proto.Message) (out []proto.Message, n int) {
	for _, m := range in {
		if r, ok := m.(*pb.WatchResponse); ok && r.WatchId == -1 && !r.Created && !r.Canceled {
			n++
			continue
		}
		out = append(out, m)
	}
	return out, n
}

// namesNothing reports whether the request contains a range that can't contain
// keys.
func namesNothing(req proto.Message) bool {
	found := false
	eachMessage(req.ProtoReflect(), func(m protoreflect.Message) {
		fields := m.Descriptor().Fields()
		key, end := fields.ByName("key"), fields.ByName("range_end")
		if key == nil || end == nil {
			return
		}
		from, to := m.Get(key).Bytes(), m.Get(end).Bytes()
		if len(to) > 0 && !bytes.Equal(to, []byte{0}) && bytes.Compare(from, to) >= 0 {
			found = true
		}
	})
	return found
}

func denied(a Answer) bool { return strings.Contains(a.String(), "permission denied") }

// allowed returns the allowed difference between the two answers, or nil.
func allowed(step Step, want, got Answer) *Difference {
	for i, d := range Differences {
		if d.Is != nil && d.Is(step, want, got) {
			return &Differences[i]
		}
	}
	return nil
}
