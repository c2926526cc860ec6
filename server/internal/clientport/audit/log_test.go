package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// target is an output that can be full, or hang.
type target struct {
	mu      sync.Mutex
	written bytes.Buffer
	err     error
	hang    chan struct{} // writes wait until it is closed
}

func (o *target) Write(b []byte) (int, error) {
	if o.hang != nil {
		<-o.hang
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return 0, o.err
	}
	return o.written.Write(b)
}

func (*target) Close() error { return nil }

func (o *target) fail(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.err = err
}

func (o *target) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.written.String()
}

// count returns the number of records for each action, and the number that were reported as lost.
func (o *target) count(t *testing.T) (actions map[string]int, lost uint64) {
	actions = map[string]int{}
	for line := range strings.Lines(o.String()) {
		if before, _, ok := strings.Cut(line, `,"key"`); ok {
			line = before + "}" // long keys take time to decode
		}
		var r struct {
			Action string
			Count  uint64
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatalf("%v: %.200s", err, line)
		}
		actions[r.Action]++
		lost += r.Count
	}
	return actions, lost
}

func testConfig(logged *target) Config {
	return Config{
		Node: "n1", Logger: slog.New(slog.NewTextHandler(logged, nil)),
		User: func(context.Context) string { return "ann" }, Exempt: func(string) bool { return false },
	}
}

func (l *Log) request(action string, c route.Audit, key string) {
	l.record(entry{action: action, class: c, result: succeeded}, func(r *recordBuilder) { r.describe(&pb.PutRequest{Key: []byte(key)}, nil) })
}

func TestFullTargetLosesRecordsAndReportsTheGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, logged := &target{}, &target{}
		l := start(testConfig(logged), out)
		defer l.close()
		go l.warn(t.Context())
		time.Sleep(time.Second)
		out.fail(syscall.ENOSPC)
		for range 100 {
			l.request("Put", route.Change, "k")
		}
		time.Sleep(30 * time.Second)
		if why := l.why(); len(why) != 1 || !strings.Contains(why[0].Text, "no space left on device), and has lost 100 records") {
			t.Errorf("reasons: %v", why)
		}
		out.fail(nil) // no request follows
		time.Sleep(2 * reportTime)
		if actions, lost := out.count(t); actions["RecordsLost"] != 1 || lost != 100 || l.Stats() != (Stats{Written: 1, Lost: 100}) {
			t.Errorf("%+v:\n%s", l.Stats(), out)
		}
		if why := l.why(); why != nil {
			t.Errorf("reasons after the end of the problem: %v", why)
		}
		if s := logged.String(); strings.Count(s, "can't write the audit log") != 1 || strings.Count(s, "is written again") != 1 {
			t.Errorf("the member's log:\n%s", s)
		}
	})
}

func TestSlowTargetNeedsLimitedMemoryAndLosesReadsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &target{hang: make(chan struct{})}
		l := start(testConfig(&target{}), out)
		key := strings.Repeat("k", 1<<20)
		for range 20 {
			l.request("Range", route.Read, key)
		}
		lostReads := l.Stats().Lost
		for range 10 {
			l.request("Put", route.Change, key)
		}
		if lost := l.Stats().Lost; lostReads == 0 || lost != lostReads {
			t.Errorf("lost %d reads and %d changes", lostReads, lost-lostReads)
		}
		for range 10 {
			l.request("Put", route.Change, key)
		}
		time.Sleep(2 * reportTime)
		if st, why := l.Stats(), l.why(); st.PendingBytes > maxPending || st.Lost == lostReads || len(why) != 1 {
			t.Errorf("%+v, reasons: %v", st, why)
		}
		close(out.hang)
		l.close()
		actions, lost := out.count(t)
		if st := l.Stats(); actions["Range"]+actions["Put"]+int(lost) != 40 || lost != st.Lost || st.PendingBytes != 0 {
			t.Errorf("wrote %v and reported %d as lost: %+v", actions, lost, st)
		}
	})
}

func TestCloseDoesNotWaitForATargetThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, logged := &target{hang: make(chan struct{})}, &target{}
		l := start(testConfig(logged), out)
		l.request("Put", route.Change, "k")
		begin := time.Now()
		l.close()
		if took := time.Since(begin); took > closeTimeout || !strings.Contains(logged.String(), "lost_records=3") {
			t.Errorf("took %v, and logged %s", took, logged)
		}
		close(out.hang)
		<-l.done
	})
}
