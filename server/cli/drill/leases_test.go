package drill

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// renewEvery is the time between two renewals of a lease.
const renewEvery = 500 * time.Millisecond

// lease is a lease with one key.
type lease struct {
	id       int64
	key      string
	ttl      time.Duration
	promised atomic.Int64 // the lease must live until this time, in nanoseconds since 1970
	renewals atomic.Int64 // that were acknowledged
	ended    atomic.Bool  // a member has said that it has expired
}

// grant grants a lease.
func (c *caller) grant(ctx context.Context, m *member, seconds int64) (*lease, error) {
	sent := time.Now()
	resp, err := pb.NewLeaseClient(c.conn(m)).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: seconds})
	if err != nil {
		return nil, err
	}
	l := &lease{id: resp.ID, key: fmt.Sprintf("%s%x", leasePrefix, resp.ID), ttl: time.Duration(resp.TTL) * time.Second}
	l.promised.Store(sent.Add(l.ttl).UnixNano())
	return l, nil
}

// attach puts the key of a lease.
func (c *caller) attach(ctx context.Context, m *member, l *lease) error {
	return c.write(ctx, m, 10, func(value []byte) proto.Message { return &pb.PutRequest{Key: []byte(l.key), Value: value, Lease: l.id} })
}

// keepAlive renews a lease through one member until ctx ends, or the lease does.
func (c *caller) keepAlive(ctx context.Context, m *member, l *lease) {
	for ; ctx.Err() == nil && !l.ended.Load(); sleep(ctx, 200*time.Millisecond) {
		s, err := pb.NewLeaseClient(c.conn(m)).LeaseKeepAlive(ctx)
		for err == nil && !l.ended.Load() {
			sent := time.Now()
			_ = s.Send(&pb.LeaseKeepAliveRequest{ID: l.id}) // Recv returns the error
			var resp *pb.LeaseKeepAliveResponse
			if resp, err = s.Recv(); err == nil && resp.TTL <= 0 {
				l.ended.Store(true)
			} else if err == nil {
				l.promised.Store(max(l.promised.Load(), sent.Add(l.ttl).UnixNano()))
				l.renewals.Add(1)
				sleep(ctx, renewEvery-time.Since(sent))
			}
		}
	}
}

// checkPromise checks that a lease has not ended within its TTL after a renewal that was acknowledged.
func (r *run) checkPromise(l *lease) {
	if at, ok := r.history.deletedAt(l.key); ok {
		r.reach(leaseExpired)
		if early := time.Unix(0, l.promised.Load()).Sub(at); early > 0 {
			r.violation("%s was deleted at %s, %v before the time that a renewal had promised", l.key, at.Format(time.TimeOnly), early)
		}
	}
}

// holdShortLeases renews one lease after another for a while, each through one member, and lets it expire.
func (c *client) holdShortLeases() {
	var held []*lease
	c.every(2*time.Second, func(ctx context.Context, m *member) error {
		l, err := c.grant(ctx, m, 2)
		if err == nil && c.attach(ctx, m, l) == nil {
			held = append(held, l)
			ctx, cancel := context.WithTimeout(c.ctx, c.dice.between(0, 10*time.Second))
			defer cancel()
			c.keepAlive(ctx, pick(c.dice, c.all()...), l)
		}
		return err
	})
	for _, l := range held {
		c.checkPromise(l)
	}
}

// holdSteadyLease renews one lease through all members at once. Whichever member leads gets these renewals
// in time, so the lease must survive all faults that leave a member for the client to connect to.
func (c *client) holdSteadyLease() {
	var l *lease
	for l == nil && sleep(c.ctx, renewEvery) {
		_ = within(c.ctx, time.Second, func(ctx context.Context) (err error) {
			l, err = c.grant(ctx, c.leader(), 3)
			return err
		})
	}
	if l == nil {
		return
	}
	var renewing sync.WaitGroup
	defer renewing.Wait()
	for through := map[*member]bool{}; !l.ended.Load(); {
		for _, m := range c.all() {
			if !through[m] {
				through[m] = true
				renewing.Go(func() { c.keepAlive(c.ctx, m, l) })
			}
		}
		if !sleep(c.ctx, renewEvery) {
			return
		}
	}
	if !c.lockedOut.Load() {
		c.violation("the lease %x has expired, although it was renewed through all members every %v", l.id, renewEvery)
	}
}
