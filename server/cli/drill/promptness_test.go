package drill

import (
	"context"
	"errors"
	"regexp"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// This file has the faults during which a request must be answered in time, or at a bounded cost.

// stallApplyUnderLease stalls Apply on all members, as a very large write does. A lease that is renewed
// through any one member must get its responses, and survive.
func stallApplyUnderLease(e *episode, d dice) bool {
	m, stall := pick(d, e.all()...), d.between(4*time.Second, 12*time.Second)
	l, err := e.root.grant(e.ctx, m, 2)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithCancel(e.ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel()
	renewing.Go(func() { e.root.keepAlive(ctx, m, l) })
	e.sleep(time.Second)
	e.say("Apply stalls for %v on all members, while a lease is renewed through %s", stall, m.Name)
	for _, m := range e.all() {
		m.SetApplyDelay(time.Hour)
	}
	e.sleep(stall)
	left := time.Until(time.Unix(0, l.promised.Load()))
	e.say("the stall ends")
	for _, m := range e.all() {
		m.SetApplyDelay(0)
	}
	if e.sleep(2 * time.Second); l.ended.Load() {
		e.fail("a lease that was renewed in time has expired during a stall of Apply")
	} else if left <= 0 {
		e.fail("%s has not answered renewals during a stall of Apply", m.Name)
	}
	return true
}

// stopMajority kills all members but one, or cuts them off from that one. A request that requires a leader
// must then fail soon, whether it arrives before the member has noticed the loss or afterwards.
func stopMajority(e *episode, d dice) bool {
	survivor, kill := e.target(d), d.percent(50)
	if e.voters < 3 || errorOf(e.root.read(e.ctx, survivor, allKeys(0))) != nil { // the read logs in
		return false
	}
	e.say("%s loses all other members; they are killed: %v", survivor.Name, kill)
	for _, m := range e.others(survivor) {
		if kill {
			defer m.hold()()
			m.Kill()
		} else {
			defer e.cutOff(m, []*member{survivor}, true, true)()
		}
	}
	ctx := metadata.AppendToOutgoingContext(e.ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
	last, _ := e.history.revisions()
	requests := map[string]func(ctx context.Context) error{
		"put": func(ctx context.Context) error { return e.root.put(ctx, survivor, registerPrefix+"last", 10) },
		"read": func(ctx context.Context) error {
			return errorOf(e.root.read(ctx, survivor, &pb.RangeRequest{Key: []byte("x")}))
		},
		"watch": func(ctx context.Context) error { return e.root.watch(ctx, survivor, last+1, 0) },
	}
	var early sync.WaitGroup
	for what, send := range requests {
		early.Go(func() {
			if err := within(ctx, 5*e.options.electionTimeout, send); status.Code(err) == codes.DeadlineExceeded {
				e.fail("a %s that requires a leader still waits five election timeouts after the quorum was lost", what)
			}
		})
	}
	e.sleep(5 * e.options.electionTimeout)
	early.Wait()
	for what, send := range requests {
		if err := within(ctx, e.options.electionTimeout, send); !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			e.fail("five election timeouts after the quorum was lost, a %s that requires a leader has got: %v", what, err)
		}
	}
	return true
}

// forwardToFormerLeader blocks all messages to the leader until it steps down. A follower that doesn't know that
// yet then forwards a put to it. The follower must pause before it sends the rejected put again.
func forwardToFormerLeader(e *episode, d dice) bool {
	const valueBytes, mostCopies = 100_000, 40
	leader := e.leader()
	if e.voters < 3 {
		return false
	}
	follower := e.anotherWithData(d, leader)
	before := e.sentToPeers(follower)
	for _, m := range e.everyone() {
		m.SetLatency(time.Millisecond) // without latency, a retry loop would stop virtual time
		defer m.SetLatency(e.options.latency)
	}
	e.say("the leader %s receives nothing until it steps down", leader.Name)
	repair := e.cutOff(leader, e.others(leader), false, true)
	for e.Leader() == leader.Host && sleep(e.ctx, 10*time.Millisecond) {
	}
	repair()
	_ = within(e.ctx, 5*time.Second, func(ctx context.Context) error { return e.root.put(ctx, follower, largePrefix+"0", valueBytes) })
	if sent := e.sentToPeers(follower) - before; before > 0 && sent > mostCopies*valueBytes {
		e.fail("%s has sent %d bytes to its peers for a put of %d bytes", follower.Name, sent, valueBytes)
	}
	return true
}

var sentBytes = regexp.MustCompile(`(?m)^etcd_network_peer_sent_bytes_total\S* (\S+)$`)

// sentToPeers returns the bytes that a member has sent to the others since its start, or 0 after an error.
func (r *run) sentToPeers(m *member) (sum int64) {
	metrics, _ := r.root.get(r.ctx, m, "/metrics")
	for _, match := range sentBytes.FindAllStringSubmatch(metrics, -1) {
		n, _ := strconv.ParseFloat(match[1], 64)
		sum += int64(n)
	}
	return sum
}
