package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/statemachine"
)

// keyspace is a store and a member in the plainest form: ten revisions a minute.
type keyspace struct {
	service.Node // nil; the test calls only the methods below

	began time.Time

	mu        sync.Mutex
	elected   time.Duration // when the member begins to lead
	migration migrationstate.Phase
	err       error // of a proposal
	compacted int64
	proposed  []string // "minute:revision"
}

func (k *keyspace) set(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *keyspace) Revision() (current, compacted int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return int64(time.Since(k.began).Minutes()*10) + 1, k.compacted
}

func (k *keyspace) Migration() *migrationstate.Record {
	k.mu.Lock()
	defer k.mu.Unlock()
	return &migrationstate.Record{Control: migrationstate.Control{Phase: k.migration}}
}

func (*keyspace) Status() *cluster.Status { return new(cluster.Status) }

func (k *keyspace) Propose(_ context.Context, cmd []byte) (statemachine.Result, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var r pb.CompactionRequest
	if err := proto.Unmarshal(cmd[1:], &r); err != nil {
		return nil, err
	}
	k.proposed = append(k.proposed, fmt.Sprintf("%.0f:%d", time.Since(k.began).Minutes(), r.Revision))
	if k.err != nil {
		return nil, k.err
	}
	if r.Revision <= k.compacted {
		return kv.Reply{Err: kv.ErrCompacted}, nil
	}
	k.compacted = r.Revision
	return kv.Reply{Response: &pb.CompactionResponse{}}, nil
}

// running is a compactor in a bubble of synctest.
func running(t *testing.T, c compactor, node *keyspace, during func()) []string {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		node.began = time.Now()
		c.node, c.store, c.timeout, c.log = node, node, time.Second, slog.New(slog.DiscardHandler)
		s := c.service()
		go s.Run(t.Context())
		time.AfterFunc(node.elected, func() { s.Lead(t.Context(), 1) })
		during()
	})
	return node.proposed
}

// pass lets time pass, and then a moment for what it sets off.
func pass(d time.Duration) func() {
	return func() { time.Sleep(d + time.Second); synctest.Wait() }
}

func TestCompactorAsEtcdDoesIt(t *testing.T) {
	for name, c := range map[string]struct {
		keep compactor
		for_ time.Duration
		want string
	}{
		"below an hour: once a period":    {compactor{period: 10 * time.Minute}, 31 * time.Minute, "[10:1 20:91 30:191]"},
		"above an hour: once an hour":     {compactor{period: 2 * time.Hour}, 4*time.Hour + time.Minute, "[120:1 180:541 240:1141]"},
		"revisions: every five minutes":   {compactor{revisions: 70}, 16 * time.Minute, "[10:31 15:81]"},
		"revisions: as long as there are": {compactor{revisions: 1000}, time.Hour, "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := fmt.Sprint(running(t, c.keep, &keyspace{}, pass(c.for_))); got != c.want {
				t.Errorf("proposed (minute:revision) %s, want %s", got, c.want)
			}
		})
	}
}

// TestCompactorByTheLeader: a member that does not lead proposes nothing,
// and has the past at hand when it comes to lead.
func TestCompactorByTheLeader(t *testing.T) {
	node := &keyspace{elected: 25*time.Minute + time.Second}
	got := running(t, compactor{period: 10 * time.Minute}, node, func() {
		pass(10 * time.Minute)()
		node.set(func() { node.compacted = 1 }) // by the leader
		pass(15 * time.Minute)()
		pass(10 * time.Minute)()
	})
	if fmt.Sprint(got) != "[26:151]" {
		t.Errorf("proposed %s, want the revision of before it led, as soon as it leads", got)
	}
}

// TestCompactorTriesAgain: after a failure at the next tick; never one
// that was compacted by hand.
func TestCompactorTriesAgain(t *testing.T) {
	node := &keyspace{err: errors.New("no quorum")}
	got := running(t, compactor{period: 10 * time.Minute}, node, func() {
		pass(11 * time.Minute)()
		node.set(func() { node.err = nil })
		pass(time.Minute)()
		node.set(func() { node.compacted = 500 })
		pass(11 * time.Minute)()
	})
	if fmt.Sprint(got) != "[10:1 11:1 12:11]" {
		t.Errorf("proposed %s", got)
	}
}

func TestNoCompactionDuringMigration(t *testing.T) {
	node := &keyspace{migration: migrationstate.Following}
	got := running(t, compactor{period: 10 * time.Minute}, node, func() {
		pass(25 * time.Minute)()
		node.set(func() { node.migration = migrationstate.Finished })
		pass(time.Minute)()
	})
	if fmt.Sprint(got) != "[26:151]" {
		t.Errorf("proposed %s, want one compaction, after the migration", got)
	}
}
