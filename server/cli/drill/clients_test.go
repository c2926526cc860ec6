package drill

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// Prefixes of keys.
const (
	registerPrefix = "register/" // a few keys that all writers compete for
	largePrefix    = "large/"    // values that make responses wait for memory
	leasePrefix    = "lease/"    // one key for each lease
	bulkPrefix     = "bulk/"     // keys that are written and deleted in large numbers
	quietPrefix    = "quiet/"    // keys that are watched, and hardly ever change
	annPrefix      = "ann/"      // the keys of the user ann
	lentPrefix     = "lent/"     // keys that ann may use from time to time

	lockPrefix = leasePrefix + "lock/" // the keys of etcd's locks, which have no values
)

// client is a program that uses the cluster during all episodes.
type client struct {
	*caller
	*run
	ctx  context.Context // ends when the client is to stop
	dice dice
}

// clients lists the programs of which a run draws some.
var clients = []struct {
	name    string
	percent int // of the runs that have it
	play    func(*client)
}{
	{"writer", 100, (*client).writeRegisters},
	{"second-writer", 60, (*client).writeRegisters},
	{"reader", 100, (*client).readRegisters},
	{"large-values", 30, (*client).writeLargeValues},
	{"impatient", 40, (*client).cancelRequests},
	{"slow-watcher", 40, (*client).watchSlowly},
	{"vanishing", 30, (*client).vanish},
	{"compactor", 100, (*client).compactOften},
	{"short-leases", 70, (*client).holdShortLeases},
	{"steady-lease", 50, (*client).holdSteadyLease},
	{"prober", 60, (*client).probeHealth},
	{"stranger", 100, (*client).tryWithoutCredentials},
	{"limited-user", 100, (*client).tryBeyondPermission},
	{"prefix-quotas", 40, (*client).fillQuotas},
	{"quiet-watcher", 100, (*client).watchQuietly},
	{"lock-waiters", 100, (*client).takeTurns},
}

// startClients draws and starts the clients. The returned function stops them, and may be called repeatedly.
func (r *run) startClients() (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var playing sync.WaitGroup
	var names []string
	for _, kind := range clients {
		c := &client{caller: r.newCaller("root"), run: r, ctx: ctx, dice: r.dice.split()}
		if c.dice.percent(kind.percent) || requested(kind.name) {
			r.reach(kind.name)
			names = append(names, kind.name)
			playing.Go(func() {
				defer c.close()
				kind.play(c)
			})
		}
	}
	r.say("clients: %v", names)
	return func() {
		cancel()
		playing.Wait()
	}
}

// pause waits for a time from least to most, or on average 30 times as long while the run is quiet. It reports
// whether the client is to go on.
func (c *client) pause(least, most time.Duration) bool {
	for sleep(c.ctx, c.dice.between(least, most)) {
		if !c.quiet.Load() || c.dice.IntN(30) == 0 {
			return true
		}
	}
	return false
}

// every calls f for a random member again and again, after pauses of up to the given length. The context
// of each call ends after three seconds. Errors are expected, because of the faults.
func (c *client) every(pause time.Duration, f func(ctx context.Context, m *member) error) {
	for c.pause(time.Millisecond, pause) {
		_ = within(c.ctx, 3*time.Second, func(ctx context.Context) error { return f(ctx, pick(c.dice, c.all()...)) })
	}
}

func (c *client) register() []byte { return fmt.Append(nil, registerPrefix, c.dice.IntN(8)) }

func opPut(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

// labeledDelete returns a transaction that deletes keys. It also puts a value, by which the record identifies it.
func labeledDelete(req *pb.DeleteRangeRequest, value []byte) *pb.TxnRequest {
	remove := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}}
	return &pb.TxnRequest{Success: []*pb.RequestOp{remove, opPut([]byte(registerPrefix+"deleter"), value)}}
}

// writeRegisters puts, swaps and deletes a few keys.
func (c *client) writeRegisters() { c.every(400*time.Millisecond, c.writeRegister) }

func (c *client) writeRegister(ctx context.Context, m *member) error {
	key, other, how := c.register(), c.register(), c.dice.IntN(3)
	seen, _ := c.history.revisions()
	return c.write(ctx, m, c.dice.IntN(2000), func(value []byte) proto.Message {
		switch how {
		case 0:
			return &pb.PutRequest{Key: key, Value: value, PrevKv: true}
		case 1: // puts the value unless the key has changed in the last few revisions
			unchanged := &pb.Compare{
				Key: key, Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: seen - 2},
			}
			get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
			return &pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{opPut(key, value)}, Failure: []*pb.RequestOp{get}}
		}
		return labeledDelete(&pb.DeleteRangeRequest{Key: other}, value)
	})
}

// readRegisters lists keys: linearizably, from a member's own state, and at earlier revisions.
func (c *client) readRegisters() {
	c.every(600*time.Millisecond, func(ctx context.Context, m *member) error {
		req := &pb.RangeRequest{Key: c.register(), RangeEnd: prefixEnd(registerPrefix), Limit: c.dice.Int64N(4)}
		switch last, _ := c.history.revisions(); c.dice.IntN(4) {
		case 0:
			req.Serializable = true
		case 1:
			req.Revision = max(1, last-c.dice.Int64N(100))
		}
		return errorOf(c.read(ctx, m, req))
	})
}

func listLarge() *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(largePrefix), RangeEnd: prefixEnd(largePrefix)}
}

// writeLargeValues writes and lists values of up to 100 KB.
func (c *client) writeLargeValues() {
	c.every(3*time.Second, func(ctx context.Context, m *member) error {
		if c.dice.percent(30) {
			return errorOf(c.read(ctx, m, listLarge()))
		}
		return c.put(ctx, m, fmt.Sprint(largePrefix, c.dice.IntN(8)), c.dice.IntN(100_000))
	})
}

// cancelRequests cancels writes, lists and watches at about the time at which they are answered.
func (c *client) cancelRequests() {
	c.every(time.Second, func(ctx context.Context, m *member) error {
		patience := time.Duration(c.dice.Int64N(int64(2*c.run.options.sync + 8*c.run.options.latency)))
		return within(ctx, patience, func(ctx context.Context) error {
			switch c.dice.IntN(3) {
			case 0:
				return c.writeRegister(ctx, m)
			case 1:
				return errorOf(c.read(ctx, m, allKeys(0)))
			}
			return c.watch(ctx, m, c.pastRevision(50), 0)
		})
	})
}

// pastRevision returns one of the last n revisions, from which a watch can start.
func (c *client) pastRevision(n int64) int64 {
	last, _ := c.history.revisions()
	return max(2, c.history.rebased.Load()+1, last-c.dice.Int64N(n))
}

// smallWindow makes the server notice at once that a client reads slowly.
func smallWindow() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithStaticStreamWindowSize(64 << 10), grpc.WithStaticConnWindowSize(64 << 10)}
}

// watchSlowly starts watches in the past, and reads them more slowly than events occur.
func (c *client) watchSlowly() {
	slow := c.newCaller("root", smallWindow()...)
	defer slow.close()
	for c.pause(time.Second, time.Second) {
		_ = within(c.ctx, 20*time.Second, func(ctx context.Context) error {
			return slow.watch(ctx, pick(c.dice, c.all()...), c.pastRevision(300), c.dice.between(0, time.Second))
		})
	}
}

// vanish opens a watch and asks for all keys, and then loses its network without closing its connection.
func (c *client) vanish() {
	for n := 0; c.pause(3*time.Second, 15*time.Second); n++ {
		m, host := pick(c.dice, c.all()...), fmt.Sprint(servertest.ClientHost, n)
		gone := c.newCaller("root", append(smallWindow(), grpc.WithContextDialer(c.Net.Node(host).Dial))...)
		from, stay := c.pastRevision(20), c.dice.between(0, 100*time.Millisecond)
		ctx, cancel := context.WithCancel(c.run.ctx)
		var requests sync.WaitGroup
		requests.Go(func() { gone.watch(ctx, m, from, 0) })
		requests.Go(func() {
			for errorOf(gone.read(ctx, m, allKeys(0))) == nil && sleep(ctx, 20*time.Millisecond) {
			}
		})
		time.Sleep(stay)
		c.Net.Block(host, m.Name)
		c.Net.Block(m.Name, host)
		cancel()
		requests.Wait()
		gone.close()
	}
}

// compactOften compacts all but the last revisions. In some runs it keeps enough for watches that start far behind.
func (c *client) compactOften() {
	keep := pick[int64](c.dice, 30, 30, 300)
	c.every(15*time.Second, func(ctx context.Context, m *member) error { return c.compact(ctx, m, c.dice.Int64N(keep)) })
}

// compact compacts the recorded history, except for the given number of newest revisions. It does nothing
// while writes may be lost, because the history is needed to tell which ones.
func (c *caller) compact(ctx context.Context, m *member, keep int64) error {
	last, _ := c.run.history.revisions()
	if c.run.episode.Load().mayLoseWrites.Load() {
		return nil
	}
	return errorOf(pb.NewKVClient(c.conn(m)).Compact(ctx, &pb.CompactionRequest{Revision: max(1, last-keep), Physical: true}))
}

// probeHealth checks that a member whose health is green takes a write, and that a member whose health is
// red has a reason. A member may fail between two requests. So only the third contradiction in a row counts,
// and only if no fault has begun or ended meanwhile.
func (c *client) probeHealth() {
	for c.pause(time.Second, 3*time.Second) {
		m, changes := pick(c.dice, c.all()...), c.changes.Load()
		err := c.contradiction(m)
		for again := 0; err != nil && again < 2 && sleep(c.ctx, 2*time.Second); again++ {
			err = c.contradiction(m)
		}
		if err != nil && c.changes.Load() == changes && c.ctx.Err() == nil {
			c.fail("%s: %v", m.Name, err)
		}
	}
}

func (c *client) contradiction(m *member) error {
	return within(c.ctx, 30*time.Second, func(ctx context.Context) error {
		body, err := c.get(ctx, m, "/health")
		if err == nil {
			if err := c.put(ctx, m, registerPrefix+"prober", 10); err != nil {
				return fmt.Errorf("its health is green, but a put has failed: %w", err)
			}
		} else if s := m.Server(); body != "" && s != nil {
			c.reach(redHealth)
			if leader := c.leader().Server(); leader != nil && strings.Contains(body, "min-copies") {
				s = leader // only the leader reports this reason, and `muster why` shows it at any member
			}
			if len(s.Why()) == 0 {
				return fmt.Errorf("`muster why` has no reason for: %w", err)
			}
		}
		return nil
	})
}
