package sim

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/server/internal/service/lessor"
)

const (
	lockKey         = "k/lock"
	guardedKey      = "k/guarded"
	firstLockClient = 100 // client number of the first lock client
	operatorClient  = 99
	longestLease    = 6 // seconds
)

// lockClient is a simulated client that acquires a lease-based lock and writes while it believes it holds the lock.
// Some clients stop renewing their lease but keep writing.
type lockClient struct {
	w         *World
	client    int
	lease     int64 // the client's lease ID, or 0
	ttl       int64
	token     int64 // create revision of the lock; 0 if it doesn't hold the lock
	renews    bool  // renews its lease
	atDeposed bool  // renews its lease only at deposed leaders
	tries     int
}

func (w *World) startLockClients() {
	for i := range 3 {
		t := &lockClient{w: w, client: firstLockClient + i}
		w.lockClients = append(w.lockClients, t)
		t.scheduleNext()
	}
	w.renewAtDeposed()
}

// renewAtDeposed periodically looks for a deposed leader that still believes it leads, and
// makes the lock clients send their lease renewals there.
func (w *World) renewAtDeposed() {
	w.after(50*millisecond, "lock clients at a deposed leader", func() {
		if w.clients.stopped {
			return
		}
		if old := w.deposed(); old != nil {
			for _, t := range w.lockClients {
				if t.lease != 0 && (t.renews || t.atDeposed) {
					t.renew(old, t.lease)
				}
			}
		}
		w.renewAtDeposed()
	})
}

func (t *lockClient) scheduleNext() {
	t.w.after(30*millisecond+t.w.jitter(400*millisecond), "lock client", func() {
		if p := t.w.randomMember(); p == nil {
			t.scheduleNext()
		} else if !t.w.clients.stopped {
			t.act(p)
		}
	})
}

func (t *lockClient) act(p *process) {
	switch {
	case t.lease == 0:
		t.grant(p)
	case t.token == 0:
		t.acquire(p)
	case t.w.rng.IntN(25) == 0:
		r := &pb.LeaseRevokeRequest{ID: t.lease}
		t.forget()
		t.w.clients.ask(t.client, p, r, func(a *attempt) {
			if p := t.w.randomMember(); p != nil && a.happened() {
				t.w.checker.keys.revoked[r.GetID()] = true
				t.renew(p, r.GetID())
			}
			t.scheduleNext()
		})
	default:
		if t.w.rng.IntN(10) == 0 {
			t.renews = false
		}
		t.guarded(p)
	}
}

func (t *lockClient) forget() {
	t.lease, t.token, t.renews, t.atDeposed, t.tries = 0, 0, false, false, 0
}

func (t *lockClient) grant(p *process) {
	asked := t.w.now
	r := &pb.LeaseGrantRequest{ID: int64(len(t.w.clients.ops) + 1), TTL: 2 + t.w.rng.Int64N(longestLease-1)}
	t.w.clients.ask(t.client, p, r, func(a *attempt) {
		if a.happened() {
			t.w.checker.keys.promised(r.GetID(), asked, r.GetTTL())
			t.lease, t.ttl, t.renews = r.GetID(), r.GetTTL(), true
			t.keep(t.lease)
		}
		t.scheduleNext()
	})
}

// happened reports whether the request was carried out and not refused.
func (a *attempt) happened() bool { return a.op.Fate == history.Happened && a.reply.Err == nil }

// fence returns a comparison that succeeds if the lock key's create revision equals token.
func fence(token int64) *pb.Compare {
	return &pb.Compare{Key: []byte(lockKey), Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: token}}
}

func (t *lockClient) acquire(p *process) {
	lease := t.lease
	r := &pb.TxnRequest{
		Compare: []*pb.Compare{fence(0)},
		Success: []*pb.RequestOp{putOp(&pb.PutRequest{Key: []byte(lockKey), Value: []byte(fmt.Sprint(t.client)), Lease: lease})},
		Failure: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: []byte(lockKey)})},
	}
	t.w.clients.ask(t.client, p, r, func(a *attempt) {
		resp, _ := a.reply.Response.(*pb.TxnResponse)
		switch {
		case !a.happened():
			t.forget() // the lease is gone, or the outcome is unknown and the lease will expire
		case resp.GetSucceeded():
			t.token = resp.GetHeader().GetRevision()
			t.w.saw(lockTaken)
		default:
			if t.tries++; t.tries > 30 {
				t.forget()
			}
		}
		t.scheduleNext()
	})
}

// guarded writes a key on the condition that the client still holds the lock.
func (t *lockClient) guarded(p *process) {
	token := t.token
	r := &pb.TxnRequest{
		Compare: []*pb.Compare{fence(token)},
		Success: []*pb.RequestOp{putOp(&pb.PutRequest{Key: []byte(guardedKey), Value: []byte(fmt.Sprint(t.client, "/", token))})},
	}
	t.w.clients.ask(t.client, p, r, func(a *attempt) {
		resp, _ := a.reply.Response.(*pb.TxnResponse)
		switch {
		case a.happened() && resp.GetSucceeded():
			rev := resp.GetHeader().GetRevision()
			if held, ok := t.w.checker.keys.now.At(rev - 1).Get(lockKey); !ok || held.Create != token {
				t.w.fail("client %d wrote at revision %d under the fence of %d, but the lock was then %v", t.client, rev, token, held)
			}
		case a.happened():
			t.w.saw(fencedOff)
			t.forget()
		}
		t.scheduleNext()
	})
}

// keep renews a lease regularly.
func (t *lockClient) keep(id int64) {
	t.w.after(instant(t.ttl)*second/4, "lock client's renewal", func() {
		if t.lease != id || t.w.clients.stopped {
			return
		}
		p := t.w.randomMember()
		if old := t.w.deposed(); old != nil && t.w.rng.IntN(2) == 0 {
			p = old // clients don't know that it was deposed
		}
		if p != nil && t.renews {
			t.renew(p, id)
		}
		t.keep(id)
	})
}

// renew sends a lease renewal to p, which forwards it to the member that p believes to be
// the leader.
func (t *lockClient) renew(p *process, id int64) {
	w, asked, ttl := t.w, t.w.now, t.ttl
	revoked := w.checker.keys.revoked[id]
	leader, _ := p.m.Leader()
	i := slices.IndexFunc(w.running(), func(q *process) bool { return q.self.NodeID == leader && q.m != nil })
	if i < 0 {
		return
	}
	far := w.running()[i]
	between := func() bool {
		return w.net.passes(p.node.host, far.node.host) && w.net.passes(far.node.host, p.node.host)
	}
	if far.leaseKeeper == nil || far != p && !between() {
		return
	}
	w.schedule(w.net.transit(), "renewal", far, func() {
		far.leaseKeeper.renew(id, func(r lessor.Result) {
			if far != p && (!between() || p.dead) {
				return
			}
			switch r.Outcome {
			case lessor.Found:
				if revoked {
					if !w.checker.deposed(far.view.Status.Term) {
						w.fail("%s renews lease %x, whose client was told that it is revoked", far, id)
					}
					return
				}
				w.saw(leaseRenewed)
				w.checker.keys.promised(id, asked, ttl)
				if w.deposed() == far && t.lease == id {
					t.renews, t.atDeposed = false, true
				}
			case lessor.NotFound:
				if w.checker.keys.now.TTL(id) != 0 {
					w.fail("%s says that there is no lease %x, but there is", far, id)
				}
				if t.lease == id {
					t.renews = false
				}
			}
		})
	})
}

// deposed returns a member that believes it is the leader although there is a newer
// one, or nil.
func (w *World) deposed() *process {
	for _, p := range w.running() {
		if p.alive() && !p.node.paused() && p.leads() && w.checker.deposed(p.view.Status.Term) {
			return p
		}
	}
	return nil
}

// leasesLeft returns a description of the remaining leases, or "" if there are
// none.
func (w *World) leasesLeft() string {
	if !w.plan.keyspace {
		return ""
	}
	if ids := w.checker.keys.now.Leases(); len(ids) > 0 {
		return fmt.Sprintf("nobody renews the leases %x, and they don't end", ids)
	}
	return ""
}
