package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/server/internal/service/top"
)

// This file has the faults in which a client sends more requests than the cluster can serve.

const (
	floodPrefix = "flood/"

	floodConns     = 10
	writersPerConn = 30 // fewer than the streams that the setting small-limits allows
	floodReaders   = 24

	// commandTime is how long a member takes to apply a command during a flood. CPU work takes no virtual time, so
	// without this delay no write would wait.
	commandTime = 5 * time.Millisecond
	// floodTime is how long a member takes to apply one put of each writer.
	floodTime = floodConns * writersPerConn * commandTime
)

const (
	queuedWrites   = `muster_queued_requests{kind="write"}`
	queuedReads    = `muster_queued_requests{kind="read"}`
	floodOvertaken = "puts that overtake the queued writes of a flood"
	queuedLarge    = `muster_queued_requests{kind="large request"}`
	memoryWait     = "a write that stays unread until there is memory"
)

// flood is a client that keeps many requests in flight. The record checks all responses, and that a refused write is
// never applied.
type flood struct {
	stop    func()
	applied atomic.Int64 // the number of puts
}

// startFlood sends puts and lists to the given members until the flood is stopped. Each request has the given timeout.
func (e *episode) startFlood(d dice, timeout time.Duration, members ...*member) *flood {
	size, reading := pick(d, 10, 1000), pick(d, smallWindow(), e.slowReading())
	f, slowed := &flood{}, e.all()
	for _, m := range slowed {
		m.SetCommandHook(func(command []byte) []byte {
			time.Sleep(commandTime)
			return command
		})
	}
	ctx, cancel := context.WithCancel(e.ctx)
	var conns sync.WaitGroup
	for i := range floodConns {
		m, key := members[i%len(members)], fmt.Sprint(floodPrefix, i%3, "/", i)
		size := size
		if i == 0 && e.options.queueBytes > 0 {
			size = 33_000 // so large that these puts wait for memory
		}
		conns.Go(func() {
			c := e.newCaller("root")
			c.keepSending(ctx, m, writersPerConn, timeout, func(ctx context.Context) {
				if err := c.put(ctx, m, key, size); err == nil {
					f.applied.Add(1)
				}
			})
		})
	}
	conns.Go(func() { // with the setting small-limits, these lists wait for memory
		c, m := e.newCaller("root", reading...), members[0]
		list := &pb.RangeRequest{Key: []byte(floodPrefix), RangeEnd: prefixEnd(floodPrefix)}
		_ = c.put(ctx, m, floodPrefix+"large", 100_000) // after an error, the lists are only smaller
		c.keepSending(ctx, m, floodReaders, timeout, func(ctx context.Context) { c.read(ctx, m, list) })
	})
	f.stop = func() {
		cancel()
		conns.Wait()
		for _, m := range slowed {
			m.SetCommandHook(func(command []byte) []byte { return command })
		}
		e.say("the flood ends: %d puts have succeeded", f.applied.Load())
	}
	return f
}

// keepSending calls send from n goroutines until ctx ends, and then closes c. Each goroutine sends at most two requests
// a second, so that requests that fail at once take little CPU time.
func (c *caller) keepSending(ctx context.Context, m *member, n int, timeout time.Duration, send func(context.Context)) {
	defer c.close()
	for c.user != "" && errorOf(c.login(ctx, c.conn(m))) != nil && sleep(ctx, time.Second) { // one login for all goroutines
	}
	var senders sync.WaitGroup
	for range n {
		senders.Go(func() {
			for next := time.Now(); sleep(ctx, time.Until(next)) && ctx.Err() == nil; {
				next = time.Now().Add(500 * time.Millisecond)
				ctx, cancel := context.WithTimeout(ctx, timeout)
				send(ctx)
				cancel()
			}
		})
	}
	senders.Wait()
}

// floodMembers floods one member or all. With the short timeout, many requests expire while they wait.
func floodMembers(e *episode, d dice) bool {
	members := pick(d, []*member{e.target(d)}, e.all())
	timeout, duration := pick(d, floodTime/2, time.Minute), d.between(3*time.Second, 7*time.Second)
	e.say("a client floods %d members, beginning with %s; its timeout is %v", len(members), members[0].Name, timeout)
	defer e.startFlood(d, timeout, members...).stop()
	e.sleep(duration)
	return true
}

// floodBesideModestClient floods one member. All requests of another client must succeed on every member, and
// its lease must survive.
func floodBesideModestClient(e *episode, d dice) bool {
	flooded := e.target(d)
	l, err := e.root.grant(e.ctx, flooded, 2)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithCancel(e.ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel()
	renewing.Go(func() { e.root.keepAlive(ctx, flooded, l) })

	e.say("a client floods %s, while another client sends few requests", flooded.Name)
	defer e.startFlood(d, time.Minute, flooded).stop()
	// The puts usually overtake the flood after a few seconds. With an applier as slow as this one, the member's window
	// doesn't always stay small, so only a full drill requires that.
	overtaken := false
	for began := time.Now(); !overtaken && time.Since(began) < 10*floodTime && sleep(ctx, floodTime/3); {
		metrics, err := e.root.get(ctx, flooded, "/metrics")
		queued := err == nil && !strings.Contains(metrics, queuedWrites+" 0\n")
		if err == nil && !strings.Contains(metrics, queuedLarge+" 0\n") {
			e.reach(memoryWait)
		}
		slowest, err := e.useEachMember()
		switch {
		case errors.Is(err, rpctypes.ErrGRPCNoSpace) && e.options.quota > 0:
			return false
		case err != nil:
			e.fail("during a flood of %s: %v", flooded.Name, err)
		case l.ended.Load() || time.Now().UnixNano() > l.promised.Load():
			e.fail("%s has not renewed a lease during a flood", flooded.Name)
		case queued && slowest < floodTime/2 && time.Since(began) > l.ttl:
			e.reach(floodOvertaken)
			overtaken = true
		}
	}
	r, err := top.Get(ctx, e.root.admin(flooded), top.Query{Prefix: floodPrefix, Sort: top.Calls.String(), Limit: 1})
	if err == nil && len(r.Hosts) == 0 {
		e.fail("top doesn't show the flood of %s", flooded.Name)
	}
	return true
}

// useEachMember sends a put and a list to all members at once. It returns the duration of the slowest put.
func (e *episode) useEachMember() (time.Duration, error) {
	ctx, cancel := context.WithTimeout(e.ctx, 10*time.Second)
	defer cancel()
	members, began := e.all(), time.Now()
	took, errs := make([]time.Duration, len(members)), make([]error, len(members))
	var requests sync.WaitGroup
	for i, m := range members {
		requests.Go(func() {
			err := e.root.put(ctx, m, registerPrefix+"modest", 10)
			if took[i] = time.Since(began); err == nil {
				_, err = e.root.read(ctx, m, &pb.RangeRequest{Key: []byte(registerPrefix), RangeEnd: prefixEnd(registerPrefix)})
			}
			if err != nil {
				errs[i] = fmt.Errorf("a request to %s has failed: %w", m.Name, err)
			}
		})
	}
	requests.Wait()
	return slices.Max(took), errors.Join(errs...)
}
