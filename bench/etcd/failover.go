package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/bench/internal/measure"
)

// probeInterval is the time between two puts after the leader is killed, and so the precision of the measured outage.
const probeInterval = 5 * time.Millisecond

// failover returns the suite that measures how long writes pause when the leader is killed.
func (s settings) failover() suite {
	return suite{
		name:  "failover",
		about: fmt.Sprintf("3 member processes on loopback, heartbeats every %v, an election timeout of %v", heartbeat, election),
		once:  true,
		write: measure.WriteLatencies,
		loads: []load{{
			name:    "pause of writes after kill -9 of the leader",
			unit:    "kills",
			targets: []string{toAll},
			clients: []int{1},
			takes:   time.Duration(s.kills) * 3 * election,
			run:     killLeaders,
		}},
	}
}

func killLeaders(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
	begin := time.Now()
	var pauses []time.Duration
	for n := range r.kills {
		pause, err := killLeader(ctx, srv, n)
		if err != nil {
			return fmt.Errorf("kill %d: %w", n+1, err)
		}
		fmt.Fprintf(os.Stderr, "%s, kill %d: %v\n", srv.system.name, n+1, pause.Round(time.Millisecond))
		pauses = append(pauses, pause)
	}
	sample.Window = measure.Latencies(pauses, time.Since(begin))
	return nil
}

// killLeader runs failover trial n: it kills the leader, measures the time until a put through a follower succeeds, and
// restarts the killed member.
func killLeader(ctx context.Context, srv *servers, n int) (time.Duration, error) {
	probes, err := dial(srv.Members) // old connections would wait before they reconnect
	defer closeAll(probes)
	if err != nil {
		return 0, err
	}
	if _, err := waitForLeader(ctx, srv, probes); err != nil {
		return 0, err
	}
	// Wait for one election timeout, because a member that has just started may behave differently.
	time.Sleep(election)
	leader, err := waitForLeader(ctx, srv, probes)
	if err != nil {
		return 0, err
	}
	follower := srv.Members[(leader.at+1+n%2)%len(srv.Members)]
	conn, err := dialWithoutRetries(follower)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	put := func(ctx context.Context) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("bench/failover")})
		return err
	}
	if err := withTimeout(ctx, put); err != nil {
		return 0, fmt.Errorf("put before the kill: %w", err)
	}
	time.Sleep(rand.N(heartbeat)) // the kill may come at any time between two heartbeats

	killed := time.Now()
	srv.Members[leader.at].Kill()
	resumed, err := firstSuccess(ctx, put)
	if err != nil {
		return 0, err
	}
	return resumed.Sub(killed), srv.Members[leader.at].Start()
}

// firstSuccess calls put every probeInterval, and returns the time of the first success. The calls run concurrently,
// because a put forwarded to the dead leader may hang for seconds after a new leader is elected.
func firstSuccess(ctx context.Context, put func(context.Context) error) (time.Time, error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	succeeded := make(chan time.Time, 1)
	ticks := time.Tick(probeInterval)
	for {
		wg.Go(func() {
			if put(ctx) == nil {
				select {
				case succeeded <- time.Now():
				default:
				}
			}
		})
		select {
		case at := <-succeeded:
			return at, nil
		case <-ctx.Done():
			return time.Time{}, fmt.Errorf("no put succeeded: %w", ctx.Err())
		case <-ticks:
		}
	}
}
