package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// delays returns the suite that runs the fixed-rate workloads with the simulated disk and network latency of a cloud.
func (s settings) delays() suite {
	u := s.fixedRates()
	plain := u.loads
	u.name, u.loads = "delays", nil
	for _, l := range plain {
		u.loads = append(u.loads,
			delayed(l, "syncs of 2 ms", cluster{syncDelay: 2 * time.Millisecond}),
			delayed(l, "syncs of 10 ms", cluster{syncDelay: 10 * time.Millisecond}),
			delayed(l, "round trips of 2 ms", cluster{roundTrip: 2 * time.Millisecond}))
	}
	return u
}

// delayed returns a variant of workload l that runs on cluster c. The variant first verifies that c's injected disk and
// network delays are in effect.
func delayed(l load, name string, c cluster) load {
	run := l.run
	l.name, l.cluster = l.name+", "+name, c
	l.run = func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
		if err := checkDelays(ctx, r, srv); err != nil {
			return fmt.Errorf("check that the delay is in effect: %w", err)
		}
		return run(ctx, r, srv, sample)
	}
	return l
}

// startRelays starts a proxy on the peer address of each member. The member itself then listens on another address.
func (s *servers) startRelays() error {
	addrs, err := s.Ports.ReserveAny(len(s.Members))
	if err != nil {
		return err
	}
	for i, m := range s.Members {
		l, err := net.Listen("tcp", m.Peer)
		if err != nil {
			return err
		}
		s.relays, m.PeerListen = append(s.relays, l), addrs[i]
		go s.network.Relay(l, addrs[i])
	}
	return nil
}

// checkDelays verifies that the injected disk and network latency affects puts through each member. A server could
// bypass that latency, for example by writing with O_DSYNC, or by connecting to a peer instead of its proxy.
func checkDelays(ctx context.Context, r *rig, srv *servers) error {
	const puts, valueBytes = 12, 64 << 10 // the values dwarf the heartbeats
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	srv.network.Reset()
	var missing int64 // bytes that have yet to pass the relays
	for n := range puts {
		to, value := n%len(srv.Members), randomValue(valueBytes)
		srv.syncs.Reset()
		begin := time.Now()
		if _, err := r.conns[to].Put(ctx, "bench/delay", value); err != nil {
			return err
		}
		if took := time.Since(begin); took < srv.setup.syncDelay+srv.setup.roundTrip {
			return fmt.Errorf("a put took only %v", took)
		}
		if syncs := int(srv.syncs.Reset().Count); srv.setup.syncDelay > 0 && syncs <= len(srv.Members)/2 {
			return fmt.Errorf("a put succeeded after %d delayed syncs, which is less than a quorum", syncs)
		}
		missing += int64(len(srv.Members)-1) * valueBytes
	}
	return testproc.Await(ctx, func() error {
		if missing -= srv.network.Reset().Bytes; srv.setup.roundTrip > 0 && missing > 0 {
			return fmt.Errorf("%d bytes of the puts have not passed the relays", missing)
		}
		return nil
	})
}

// actualDelays describes the latency that was actually injected since the last call, or returns "" if there was none.
func (s *servers) actualDelays() string {
	if t := s.syncs.Reset(); t.Count > 0 {
		return fmt.Sprintf("%d syncs waited for %v on average", t.Count, t.Mean().Round(time.Microsecond))
	}
	if t := s.network.Reset(); t.Count > 0 {
		return fmt.Sprintf("%d messages waited for %v on average", t.Count, t.Mean().Round(time.Microsecond))
	}
	return ""
}
