package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/wait"
)

const (
	expiringPrefix = "/expiring/"
	otherPutsRate  = 200 // per second
)

// expiry returns the suite that measures how fast many leases are revoked when they expire together. It measures from
// the first expiry to the last watch event, and reports the latencies of unrelated puts during that time.
func (s settings) expiry() suite {
	return suite{
		name: "expiry",
		about: fmt.Sprintf("3 member processes, one key on each lease, latencies of %d other puts a second, "+
			"medians of %d rounds", otherPutsRate, s.rounds),
		write: measure.WriteColumns(measure.Seconds, measure.PerSecond, measure.P50, measure.P99, measure.Max,
			measure.Failed, measure.CPUSeconds),
		loads: []load{
			scenario(fmt.Sprintf("%d leases that end together", s.leases), "leases", 2*s.expiringTTL(), expireLeases),
		},
	}
}

// expiringTTL returns a time to live that is long enough to grant all leases and to put their keys.
func (s settings) expiringTTL() time.Duration { return time.Duration(5+s.leases/1000) * time.Second }

func expireLeases(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
	ttl, leader := r.expiringTTL(), r.conns[srv.leader]
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+3*ttl)
	defer cancel()
	ids := make([]clientv3.LeaseID, r.leases)
	_, err := measure.Work{Workers: granters, Ops: len(ids), Do: func(ctx context.Context, _, n int) error {
		l, err := leader.Grant(ctx, int64(ttl.Seconds()))
		if err == nil {
			ids[n] = l.ID
			_, err = leader.Put(ctx, fmt.Sprintf("%s%08d", expiringPrefix, n), r.value, clientv3.WithLease(l.ID))
		}
		return err
	}}.Run(ctx)
	if err != nil {
		return err
	}
	events, err := watch(ctx, leader, expiringPrefix, clientv3.WithPrefix(), clientv3.WithFilterPut())
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := renewAtOnce(ctx, leader, ids); err != nil {
		return err
	}
	spread, firstEnd := time.Since(begin), begin.Add(ttl)
	if err := wait.Sleep(ctx, time.Until(firstEnd)-time.Second); err != nil { // record needs time to start
		return err
	}
	put := func(ctx context.Context, n int) error {
		_, err := r.conn(0, n).Put(ctx, fmt.Sprintf("bench/%08d", n), r.value)
		return err
	}
	err = r.record(ctx, srv, sample, func() (measure.Window, error) {
		time.Sleep(time.Until(firstEnd))
		late := time.Since(firstEnd)
		w, err := during(ctx, otherPutsRate, put, func() error { return awaitEvents(events, len(ids)) })
		w.Seconds += late.Seconds()
		w.PerSecond = float64(len(ids)) / w.Seconds
		return w, err
	})
	if err != nil {
		return err
	}
	sample.Note = fmt.Sprintf("the leases ended within %v", spread.Round(time.Millisecond))
	left, err := leader.Get(ctx, expiringPrefix, clientv3.WithPrefix(), clientv3.WithLimit(1))
	return expect(err, 0, left)
}

// renewAtOnce renews all leases in one burst, so that they expire at nearly the same time even though granting them
// took a while. It uses one stream and doesn't wait for responses.
func renewAtOnce(ctx context.Context, c *clientv3.Client, ids []clientv3.LeaseID) error {
	g, ctx := errgroup.WithContext(ctx)
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	g.Go(func() error {
		for _, id := range ids {
			if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil {
				return err
			}
		}
		return nil
	})
	g.Go(func() error {
		for range ids {
			resp, err := stream.Recv()
			if err != nil {
				return err
			}
			if resp.TTL <= 0 {
				return errors.New("a lease expired before all were granted; is the machine busy?")
			}
		}
		return nil
	})
	return g.Wait()
}

// awaitEvents receives n events.
func awaitEvents(ch clientv3.WatchChan, n int) error {
	for resp := range ch {
		if n -= len(resp.Events); n <= 0 || resp.Err() != nil {
			return resp.Err()
		}
	}
	return fmt.Errorf("the watch ended before its last %d events", n)
}
