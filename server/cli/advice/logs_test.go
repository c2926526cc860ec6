package advice

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// logAdvice is the advice about logs that differ, or that are not kept.
var logAdvice = []adviceCase{
	{"ConflictLogsDiffer", "n1", func(w *world) {
		w.found("n1 n2 n3")
		leaveWritesOnlyOnN3(w)
	}, steps{"keep the data directory of n3": func(w *world) {
		w.stop("n1 n2 n3")
		if out := w.run("n1", "recover inspect --data-dir "+w.path("n1")); !strings.Contains(out, "keep the data directory of n3") {
			w.t.Errorf("inspect does not name the member to keep:\n%s", out)
		}
		if out := w.run("n3", "recover inspect --data-dir "+w.path("n3")); !strings.Contains(out, "Keep this member") {
			w.t.Errorf("inspect does not say that this is the member to keep:\n%s", out)
		}
		w.start(three)
		w.awaitAdvice("ConflictLogsDiffer")
		recovers(w)
		w.checkHas("n3", "key49")
	}, "on another member instead": func(w *world) {
		w.stop("n1 n2 n3")
		w.follow("n1", "muster recover force-new --outdated")
		w.start("n1")
		w.rejoin("n2 n3")
	}}},
	{"LogNotKept", "n1", func(w *world) { outrunsJoiner(w, diskFault{}) }, steps{
		"raise --snapshot-send-rate":    starts("n1", "--snapshot-send-rate=100000000"),
		"a higher --snapshot-log-bytes": starts("n1", "--snapshot-log-bytes=100000000"),
	}},
	{"LogNotKeptNoRoom", "n1", func(w *world) { outrunsJoiner(w, diskFault{low: true}) }, steps{
		"free some space": func(w *world) { repairsDisks(w); w.start("n1", "--snapshot-send-rate=100000000") },
	}},
}

// leaveWritesOnlyOnN3 commits writes on n1 and n3, and then puts an older copy of n1's disk back. n1 and n2 continue
// without those writes until they meet n3 again.
func leaveWritesOnlyOnN3(w *world) {
	w.stop("n2")
	w.copy("n1", "n1.old")
	for i := range 50 {
		w.check(w.put("n1", fmt.Sprint("key", i), 1))
	}
	time.Sleep(time.Second) // n3 learns that they are committed
	w.cut("n3", "n1 n2")
	w.startOld("n1")
	w.start("n2")
	w.ready("n1 n2")
	w.repairNetwork()
}

// outrunsJoiner writes to n1 much faster than n1 sends its snapshot to n4.
func outrunsJoiner(w *world, fault diskFault) {
	w.found("n1", "--snapshot-send-rate=4096", "--snapshot-log-bytes=16384")
	w.check(w.put("n1", "large", 64<<10))
	w.breakDisk("n1", "", fault)
	w.start("n4")
	var writing sync.WaitGroup
	w.t.Cleanup(writing.Wait)
	writing.Go(func() {
		for i := 0; i < 100 && w.t.Context().Err() == nil; i++ {
			_ = w.call("n1", deleteLargeKey) // fails while n1 restarts
			time.Sleep(200 * time.Millisecond)
		}
	})
}

// deleteLargeKey makes the log grow, but not the store, whose size would raise the limit of the log.
func deleteLargeKey(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: make([]byte, 8<<10)})
	return err
}
