package lessor

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

// A Keeper sends these requests to the leader with Node.Ask. A request consists of the service's type byte, one of
// these codes, and lease IDs. The response to renewRequest holds an Outcome and a TTL per lease. The response to
// leftRequest holds an Outcome, the remaining TTL and the granted TTL. Numbers are 8 bytes, big-endian. Different
// releases exchange these requests, so the format must not change.
const (
	renewRequest = 'r'
	leftRequest  = 'l'

	maxRenewals = 10_000 // in one request
	// maxAskingLeft limits the lease TTL queries in flight to the leader, so that they can't crowd out renewals. The
	// leader handles only 64 requests per peer at a time, and a TTL query blocks until the leader has applied its log.
	maxAskingLeft = 32
)

var errInvalidRequest = errors.New("leases: invalid request")

func appendInt(b []byte, i int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(i)) }

func readInt(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }

// answer handles a request of another member's Keeper.
func (k *Keeper) answer(ctx context.Context, _ cluster.NodeID, request []byte) ([]byte, error) {
	if len(request) < 1+8 || (len(request)-1)%8 != 0 {
		return nil, errInvalidRequest
	}
	var ids []int64
	for b := request[1:]; len(b) > 0; b = b[8:] {
		ids = append(ids, readInt(b))
	}
	now := k.leadership()
	if !now.Leads {
		return nil, errNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	switch request[0] {
	case renewRequest:
		results, err := k.renewAsLeader(ctx, now.Term, ids)
		if err != nil {
			return nil, err
		}
		response := make([]byte, 0, len(results)*9)
		for _, r := range results {
			response = appendInt(append(response, byte(r.Outcome)), r.TTL)
		}
		return response, nil
	case leftRequest:
		left, granted, o, err := k.leftAsLeader(ctx, now.Term, ids[0])
		if err != nil {
			return nil, err
		}
		return appendInt(appendInt([]byte{byte(o)}, left), granted), nil
	}
	return nil, errInvalidRequest
}

// ask sends a request to another member and checks the size of the response.
func (k *Keeper) ask(ctx context.Context, to cluster.NodeID, kind byte, ids []int64, size int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, min(leaderTimeout, k.cfg.RequestTimeout))
	defer cancel()
	// A request to a replaced leader may never get a response, and meanwhile the leases could expire at the new leader.
	defer time.AfterFunc(retryInterval, func() {
		_ = k.leader.Await(ctx, func(leader cluster.NodeID) bool { return leader != to }) // or until the request has ended
		cancel()
	}).Stop()
	request := append(make([]byte, 0, 2+8*len(ids)), service.LeaseRequest, kind)
	for _, id := range ids {
		request = appendInt(request, id)
	}
	response, err := k.cfg.Node.Ask(ctx, to, request)
	if err == nil && len(response) != size {
		err = fmt.Errorf("leases: the response of %s has %d bytes, want %d", to, len(response), size)
	}
	return response, err
}

func (k *Keeper) askLeft(ctx context.Context, leader cluster.NodeID, id int64) (left, granted int64, o Outcome, err error) {
	if err := k.askingLeft.Acquire(ctx, 1); err != nil {
		return 0, 0, Retry, err
	}
	defer k.askingLeft.Release(1)
	b, err := k.ask(ctx, leader, leftRequest, []int64{id}, 17)
	if err != nil {
		return 0, 0, Retry, err
	}
	return readInt(b[1:]), readInt(b[9:]), Outcome(b[0]), nil
}

func (k *Keeper) askRenew(ids []int64) ([]Result, error) {
	g := k.glance()
	if g.Leader == 0 || g.Leader == g.Self {
		return nil, errNotLeader // the callers try again
	}
	b, err := k.ask(k.ctx, g.Leader, renewRequest, ids, 9*len(ids))
	if err != nil {
		return nil, err
	}
	results := make([]Result, len(ids))
	for i := range results {
		results[i] = Result{Outcome(b[9*i]), readInt(b[9*i+1:])}
	}
	return results, nil
}

// forwarder sends renewals to the leader, one request at a time. Renewals that arrive
// while a request is in flight are sent together in the next one.
type forwarder struct {
	mu      sync.Mutex
	waiting []*forwarded
	sending bool // a goroutine runs send
}

// forwarded is a renewal that waits for the response of the leader.
type forwarded struct {
	ids     []int64
	done    chan struct{}
	results []Result
	err     error
}

func (f *forwarder) renew(ctx context.Context, k *Keeper, ids []int64) ([]Result, error) {
	r := &forwarded{ids: ids, done: make(chan struct{})}
	f.mu.Lock()
	f.waiting = append(f.waiting, r)
	f.sending = f.sending || k.spawn(func() { f.send(k) })
	f.mu.Unlock()
	select {
	case <-r.done:
		return r.results, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// send sends requests until no renewal waits.
func (f *forwarder) send(k *Keeper) {
	for {
		batch, ids := f.next()
		if len(batch) == 0 {
			return
		}
		results, err := k.askRenew(ids)
		for _, r := range batch {
			if r.err = err; err == nil {
				r.results, results = results[:len(r.ids)], results[len(r.ids):]
			}
			close(r.done)
		}
	}
}

// next dequeues the next batch of renewals to forward, and returns it with the lease IDs that it covers.
func (f *forwarder) next() (batch []*forwarded, ids []int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.waiting) > 0 && (len(ids) == 0 || len(ids)+len(f.waiting[0].ids) <= maxRenewals) {
		batch, ids = append(batch, f.waiting[0]), append(ids, f.waiting[0].ids...)
		f.waiting = f.waiting[1:]
	}
	f.sending = len(batch) > 0
	return batch, ids
}
