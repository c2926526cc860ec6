package advice

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

const disarm = "muster alarm disarm"

var alarmAdvice = []adviceCase{
	{"AlarmNoSpaceQuota StoreFilled", "n1", overQuota, steps{
		"delete keys and compact": func(w *world) {
			w.check(w.call("n1", func(ctx context.Context, conn *grpc.ClientConn) error {
				r, err := pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("l"), RangeEnd: []byte("m")})
				if err == nil {
					_, err = pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: r.Header.Revision})
				}
				return err
			}))
			disarmAndWrite(w)
		},
		"a larger --quota-backend-bytes": func(w *world) {
			for _, name := range w.running() {
				w.join(name, "--quota-backend-bytes=100000000")
			}
			disarmAndWrite(w)
		},
	}},
	{"StoreFilledByHistory", "n2", func(w *world) {
		w.found(three, "--quota-backend-bytes=1000000")
		for range 12 {
			_ = w.put("n1", "app/key", 100_000) // the last ones are refused
		}
	}, steps{"muster compact": func(w *world) {
		w.follow("n2", "muster compact")
		w.follow("n2", disarm)
		w.check(w.put("n1", "app/key", 100_000))
	}}},
	{"AlarmNoSpaceOver", "n2", func(w *world) { w.found(three); w.raise(pb.AlarmType_NOSPACE, w.status("n3").Self.ID) }, steps{
		disarm: nil,
	}},
	{"AlarmNoSpace", "n1", func(w *world) {
		w.found(three)
		w.raise(pb.AlarmType_NOSPACE, w.status("n3").Self.ID)
		w.stop("n3")
	}, steps{"start each of them": func(w *world) { w.start("n3"); w.follow("n1", disarm) }}},
	{"AlarmNoSpaceGone", "n1", func(w *world) { w.found("n1"); w.raise(pb.AlarmType_NOSPACE, 7) }, steps{disarm: nil}},
	{"PrefixQuotaFull", "n1", func(w *world) {
		w.found("n1")
		w.run("n1", "quota set full/ --keys 1")
		w.check(w.put("n1", "full/key", 1))
	}, steps{
		"delete keys":      func(w *world) { w.follow("n1", "muster quota list"); w.run("n1", "del full/key") },
		"muster quota set": func(w *world) { w.run("n1", "quota set full/ --keys 2") },
	}},
	{"AlarmCorrupt", "n1", corruptIn(three, "n2"), steps{"an empty data directory and --join-only": replaceCorrupt}},
	{"AlarmNoSpaceCorrupt AlarmCorrupt", "n1", func(w *world) {
		corruptIn(three, "n2")(w)
		w.raise(pb.AlarmType_NOSPACE, w.status("n2").Self.ID)
	}, steps{"the alarm CORRUPT first": replaceCorrupt}},
	{"leaderFirst NoQuorumReachable", "n1", func(w *world) { corruptIn(three, "n2")(w); w.stop("n2 n3") }, steps{
		"the missing leader first": func(w *world) { w.join("n2 n3"); w.awaitAdvice("AlarmCorrupt"); replaceCorrupt(w) },
	}},
	{"AlarmCorruptNeeded", "n1", corruptIn("n1 n2", "n2"), steps{"muster remove": func(w *world) {
		w.follow("n1", "muster remove")
		w.rejoin("n2")
		w.follow("n1", disarm)
	}}},
	{"AlarmCorruptLast", "n1", corruptIn("n1", "n1"), steps{disarm: nil}},
	{"AlarmCorruptGone", "n1", func(w *world) { corruptIn(three, "n2")(w); w.rejoin("n2") }, steps{
		disarm: func(w *world) { w.follow("n1", "etcdctl endpoint hashkv"); w.follow("n1", disarm) },
	}},
	{"AlarmCorruptUnknown", "n1", func(w *world) { w.found("n1 n2"); w.raise(pb.AlarmType_CORRUPT, 0) }, steps{
		"muster recover force-new": func(w *world) {
			w.follow("n1", "etcdctl endpoint hashkv")
			reformAtN1(w)
			w.ready("n1 n2")
			w.follow("n1", disarm)
		},
	}},
	{"DataDiffersUnknown", "n1", twoDiffer, steps{"muster recover force-new": reformAtN1}},
	{"AlarmUnknown", "n1", func(w *world) { w.found("n1"); w.raise(7, w.status("n1").Self.ID) }, steps{disarm: nil}},
	{"MigratedAway", "n1", func(w *world) { w.found("n1"); w.raise(pb.AlarmType_CORRUPT, etcdsnap.MigrationAlarm) }, steps{
		disarm: nil,
	}},
}

func overQuota(w *world) {
	w.found(three, "--quota-backend-bytes=1000000")
	for i := range 5 {
		_ = w.put("n1", fmt.Sprint("large", i), 300_000) // the last ones are refused
	}
}

func disarmAndWrite(w *world) {
	w.follow("n1", disarm)
	time.Sleep(3 * time.Second) // a member that still lacks space would raise the alarm again
	w.check(w.put("n1", "large", 300_000))
}

// corruptIn founds a cluster and raises the alarm CORRUPT for one member.
func corruptIn(hosts, member string) func(*world) {
	return func(w *world) { w.found(hosts); w.raise(pb.AlarmType_CORRUPT, w.status(member).Self.ID) }
}

// twoDiffer founds a cluster of two, and raises the revision in the store of n2.
func twoDiffer(w *world) {
	w.found("n1 n2")
	w.stop("n2")
	db, err := filepath.Glob(w.path("n2/machine/db-*"))
	w.check(err)
	w.check(os.Symlink(db[0], w.path("db")))
	_, err = kv.PrepareFounding(vfs.Default, w.root, kv.FoundingOptions{BumpRevision: 1})
	w.check(err)
	w.join("n2")
	w.check(w.put("n1", "key", 1))
}

func replaceCorrupt(w *world) {
	w.rejoin("n2")
	w.until("n2 votes", func() bool { return w.status("n2").Self.Role == cluster.Voter })
	w.follow("n1", disarm)
}

func (w *world) raise(alarm pb.AlarmType, id cluster.NodeID) {
	w.check(w.call("n1", func(ctx context.Context, conn *grpc.ClientConn) error {
		r := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: alarm, MemberID: uint64(id)}
		_, err := pb.NewMaintenanceClient(conn).Alarm(ctx, r)
		return err
	}))
}

// etcdctl sends the requests of an etcdctl command. The program itself can't reach a network
// in memory.
func (w *world) etcdctl(args string) {
	if args != "endpoint hashkv --cluster" {
		w.t.Fatalf("unknown command: etcdctl %s", args)
	}
	for _, name := range w.running() {
		w.check(w.call(name, func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{})
			return err
		}))
	}
}
