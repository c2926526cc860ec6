package sim

import (
	"time"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/server/internal/service/lessor"
)

const (
	drift           = 0.01 // how far the clocks for leases deviate from the simulated time
	checkpointEvery = 2 * time.Second
	grace           = 4 * time.Second // longer than several elections, so that deposed leaders still renew without a quorum
	leaseInterval   = 500 * millisecond
	leaseTime       = 7 * second // timeout of a command about leases
)

// leaseKeeper tracks and expires leases on a simulated member, as lessor.Keeper does on a
// real one.
type leaseKeeper struct {
	p      *process
	k      *keyspace
	l      *lessor.Lessor
	busy   bool // a command is in flight
	ending int  // number of leases being revoked

	confirming bool // a confirmation is in flight that no client waits for
}

// startLeaseKeeper starts tracking lease expiry if the process has an etcd-compatible
// store.
func (p *process) startLeaseKeeper() {
	k, ok := p.machine.(*keyspace)
	if !ok {
		return
	}
	w, rate := p.node.w, 1+drift
	if p.boots%2 == 0 {
		rate = 1 - drift
	}
	clock := func() time.Time {
		return time.Unix(0, 0).Add(time.Duration(float64(w.now) * rate * float64(time.Microsecond)))
	}
	o := lessor.Options{Clock: clock, CheckpointInterval: checkpointEvery}
	if !w.plan.defaultGrace {
		o.Grace, o.MaxAge = grace, grace*3/4
	}
	p.leaseKeeper = &leaseKeeper{p: p, k: k, l: lessor.New(o)}
	p.leaseKeeper.scheduleNext()
}

func (t *leaseKeeper) scheduleNext() {
	t.p.node.w.schedule(leaseInterval, "leases", t.p, func() {
		t.step()
		t.scheduleNext()
	})
}

// leads returns the member's term and whether it believes that it is the leader.
func (t *leaseKeeper) leads() (term uint64, leads bool) {
	if !t.p.m.InCluster() {
		return 0, false
	}
	leader, term := t.p.m.Leader()
	return term, leader == t.p.self.NodeID
}

// step does the periodic work of lessor.Keeper: a leader takes over the leases, revokes
// expired leases and checkpoints TTLs. step does nothing while an earlier command is in
// flight.
func (t *leaseKeeper) step() {
	if t.busy {
		return
	}
	term, leads := t.leads()
	takeOver, err := t.l.SetLeader(term, leads)
	if err != nil {
		t.p.Fail(err)
		return
	}
	if takeOver != nil {
		t.busy = true
		t.p.command(takeOver, func(a *attempt) {
			t.busy = false
			if a.happened() {
				// Take the leases over in a separate step: this callback runs inside Apply, which must not call the
				// store.
				t.p.node.w.schedule(0, "taken over", t.p, func() { t.l.TakeOver(term, t.k.store) })
			}
		})
		return
	}
	if t.l.Term() != 0 {
		t.revoke()
		t.note()
	}
}

func (t *leaseKeeper) revoke() {
	if t.ending > 0 {
		return
	}
	now, _ := t.l.AnyExpired()
	term := t.l.Term()
	for range 100 {
		id, _, ok := t.l.NextExpired(now)
		if !ok {
			return
		}
		cmd, err := kv.EncodeLeaseExpiry(term, id)
		if err != nil {
			t.p.Fail(err)
			return
		}
		t.ending++
		t.p.command(cmd, func(*attempt) { t.ending-- })
	}
}

func (t *leaseKeeper) note() {
	r, term, seq := t.l.Checkpoints()
	if r == nil {
		return
	}
	cmd, err := kv.EncodeLeaseCheckpoint(term, seq, r)
	if err != nil {
		t.p.Fail(err)
		return
	}
	t.busy = true
	t.p.command(cmd, func(*attempt) { t.busy = false })
}

// command proposes an internal command, such as a lease expiry, and calls done with the
// result.
func (p *process) command(cmd []byte, done func(*attempt)) {
	a := &attempt{w: p.node.w, p: p, cmd: numbered(0, cmd), done: done}
	a.op.Kind = history.Put
	a.begin()
	p.node.w.after(leaseTime, "timeout with leases", a.giveUp)
}

// confirm calls done with whether a quorum confirms that the member is still the
// leader.
func (p *process) confirm(done func(ok bool)) {
	a := &attempt{w: p.node.w, p: p, done: func(a *attempt) { done(a.op.Fate == history.Happened) }}
	a.op.Kind = history.Get
	a.begin()
	p.node.w.after(3*second, "timeout with a quorum", a.giveUp)
}

// renew handles a client's request to renew a lease.
func (t *leaseKeeper) renew(id int64, answer func(lessor.Result)) {
	term, leads := t.leads()
	if !leads {
		return
	}
	t.run(t.l.NewRenewal(term, []int64{id}), func(r *lessor.Renewal) {
		if r.AtOnce() {
			t.p.node.w.saw(renewedAtOnce)
			if t.p.node.w.checker.deposed(term) {
				t.p.node.w.saw(renewedByDeposed)
			}
			t.confirmAhead(term)
		}
		answer(r.Results()[0])
	})
}

// confirmAhead confirms this member's leadership with a quorum in advance, as lessor.Keeper does, so that the next
// lease renewal need not wait.
func (t *leaseKeeper) confirmAhead(term uint64) {
	if !t.confirming && t.l.NeedsConfirmation(term) {
		t.confirming = true
		t.p.node.w.after(3*second, "a confirmation ahead", func() { t.confirming = false })
		t.run(t.l.NewRenewal(term, nil), func(*lessor.Renewal) {})
	}
}

func (t *leaseKeeper) leadership() lessor.Leadership {
	term, leads := t.leads()
	return lessor.Leadership{Term: term, Leads: leads, Outlook: t.outlook}
}

// outlook predicts the state of a lease after the member has applied its log. Unlike a real store, the simulated one
// can't look at unapplied commands. So the result is certain only if the member has taken over the leases in its
// current term, and has applied all committed entries.
func (t *leaseKeeper) outlook(id int64) kv.LeaseOutlook {
	if term, _ := t.leads(); t.l.Term() != term || t.p.progress.applied < t.p.progress.committed {
		return kv.LeaseOutlook{}
	}
	return t.k.store.LeaseOutlook(id, t.p.progress.committed)
}

// run carries out the steps of a lease renewal.
func (t *leaseKeeper) run(r *lessor.Renewal, done func(*lessor.Renewal)) {
	var next func()
	again := func(ok bool) {
		if ok {
			t.p.node.w.schedule(0, "renewal", t.p, next)
		}
	}
	next = func() {
		step, cmd, err := r.Next(t.leadership())
		switch {
		case err != nil:
		case step == lessor.Confirm:
			t.p.confirm(again)
		case step == lessor.Propose:
			t.p.node.w.saw(checkpointReset)
			t.p.command(cmd, func(a *attempt) { again(a.happened()) })
		default:
			done(r)
		}
	}
	next()
}
