package lessor

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kv"
)

// inCharge returns a lessor that has taken over lease 1 with 10 s and lease 2 with
// 3600 s in term 3, and was confirmed by a quorum now.
func inCharge() *hand {
	h := newHand()
	h.l.TakeOver(3, leaseList{{ID: 1, TTL: 10}, {ID: 2, TTL: 3600}})
	h.l.confirm(h.l.confirmationNow(3))
	return h
}

// ask starts a renewal and returns its first step.
func (h *hand) ask(t *testing.T, now Leadership, ids ...int64) (*Renewal, Step) {
	t.Helper()
	e := h.l.NewRenewal(3, ids)
	step, _, err := e.Next(now)
	if err != nil {
		t.Fatal(err)
	}
	return e, step
}

var settled = Leadership{Term: 3, Leads: true, Outlook: func(id int64) kv.LeaseOutlook {
	return kv.LeaseOutlook{Lease: kv.Lease{ID: id, TTL: map[int64]int64{1: 10, 2: 3600, 3: 5}[id]}, Exists: id != 9, Certain: true}
}}

// wants checks the first step of a renewal: Done if no quorum has to be asked, or
// Confirm.
func (h *hand) wants(t *testing.T, why string, want Step, ids ...int64) {
	t.Helper()
	e, step := h.ask(t, settled, ids...)
	if step != want || e.AtOnce() != (want == Done) {
		t.Errorf("%s: step %d, at once %v; want step %d", why, step, e.AtOnce(), want)
	}
}

// TestAtOnce: leases are renewed without a quorum while the last confirmation is
// recent.
func TestAtOnce(t *testing.T) {
	h := inCharge()
	h.pass(DefaultMaxAge - 1)
	e, step := h.ask(t, settled, 2, 1)
	if out := e.Results(); step != Done || len(out) != 2 || out[0] != (Result{Found, 3600}) || out[1] != (Result{Found, 10}) {
		t.Fatalf("step %d, renewals %v", step, out)
	}
	h.pass(1)
	h.wants(t, "not recent", Confirm, 1)
	h.pass(10*time.Second - 2)
	h.over(t) // it was renewed
	h.pass(1)
	h.over(t, 1)
}

// TestConfirmationBegan: the age of a confirmation counts from the start of the round.
func TestConfirmationBegan(t *testing.T) {
	h := newHand()
	h.l.TakeOver(3, leaseList{{ID: 1, TTL: 10}})
	e, step := h.ask(t, settled, 1)
	if step != Confirm {
		t.Fatalf("step %d, and nothing was confirmed yet", step)
	}
	h.pass(DefaultMaxAge / 2)
	if step, _, err := e.Next(settled); step != Done || err != nil || e.AtOnce() {
		t.Fatalf("step %d, %v", step, err)
	}
	h.wants(t, "just confirmed", Done, 1)
	h.pass(DefaultMaxAge / 2)
	h.wants(t, "it began a while ago", Confirm, 1)

	// Of two rounds that end in the other order, the later one counts.
	early := h.l.confirmationNow(3)
	h.pass(time.Millisecond)
	late := h.l.confirmationNow(3)
	h.l.confirm(late)
	h.l.confirm(early)
	h.pass(DefaultMaxAge - 1)
	h.wants(t, "the later of two", Done, 1)
}

// TestConfirmationOfTerm: a confirmation is valid only for its term.
func TestConfirmationOfTerm(t *testing.T) {
	h := inCharge()
	h.l.SetLeader(0, false)
	h.l.SetLeader(5, true)
	h.l.TakeOver(5, leaseList{{ID: 1, TTL: 10}})
	if got := h.l.renewAtOnce(5, []int64{1}); got != nil {
		t.Errorf("renewed in term 5 on a confirmation of term 3: %v", got)
	}
	if got := h.l.renewAtOnce(3, []int64{1}); got != nil {
		t.Errorf("renewed in term 3 while in charge for term 5: %v", got)
	}
	h.l.confirm(h.l.confirmationNow(5))
	h.l.confirm(h.l.confirmationNow(3))
	if got := h.l.renewAtOnce(5, []int64{1}); got == nil {
		t.Error("not renewed, though it was confirmed for term 5")
	}
}

// TestNotAtOnce: if one of several leases needs a quorum, none of them is renewed
// without it.
func TestNotAtOnce(t *testing.T) {
	h := inCharge()
	h.l.LeaseGranted(kv.Lease{ID: 3, TTL: 5, Remaining: 4})
	h.pass(time.Millisecond)
	h.wants(t, "no such lease here", Confirm, 1, 9)
	h.wants(t, "a note is there", Confirm, 1, 3)
	if left, _, _ := h.l.Remaining(3, 1); left != 10*time.Second-time.Millisecond {
		t.Errorf("lease 1 has %v", left)
	}
	for _, o := range []kv.LeaseOutlook{{}, {Certain: true}} {
		revoking := Leadership{Term: 3, Leads: true, Outlook: func(int64) kv.LeaseOutlook { return o }}
		if e, step := h.ask(t, revoking, 1); step != Confirm {
			t.Errorf("step %d, %v, though the log holds a revocation", step, e.Results())
		}
	}
	h.pass(DefaultCheckpointInterval)
	if r, _, _ := h.l.Checkpoints(); len(r.GetCheckpoints()) != 1 {
		t.Fatalf("noted: %v", r)
	}
	h.l.confirm(h.l.confirmationNow(3))
	h.wants(t, "a note is on its way", Confirm, 2)
	h.wants(t, "it is over", Confirm, 1)
	h.over(t, 3, 1)
	h.wants(t, "it is about to go", Confirm, 1)
}

// TestAsleep: time during which the machine sleeps counts, and after a clock has gone
// back, no confirmation is recent.
func TestAsleep(t *testing.T) {
	wall := time.Unix(5000, 0)
	h := newHand()
	h.l.wallClock = func() time.Time { return wall }
	h.l.TakeOver(3, leaseList{{ID: 1, TTL: 10}})
	h.l.confirm(h.l.confirmationNow(3))
	h.wants(t, "awake", Done, 1)
	wall = wall.Add(DefaultMaxAge)
	h.wants(t, "it has slept", Confirm, 1)
	wall = wall.Add(-DefaultMaxAge)
	h.wants(t, "awake", Done, 1)
	wall = wall.Add(-1)
	h.wants(t, "the wall's clock went back", Confirm, 1)
	wall = wall.Add(1)
	h.at = h.at.Add(time.Hour)
	h.wants(t, "it was stopped", Confirm, 1)
}

// TestGrace: a new leader gives the leases that it takes over extra time until the end
// of the grace, whenever it takes them over.
func TestGrace(t *testing.T) {
	for _, late := range []time.Duration{0, DefaultGrace / 4, DefaultGrace, time.Hour} {
		h := newHand()
		h.l.SetLeader(7, true)
		h.pass(late)
		h.l.SetLeader(7, true) // as each look at who leads finds again
		h.l.TakeOver(7, leaseList{{ID: 1, TTL: 10}, {ID: 2, TTL: 20, Remaining: 5}})
		left := max(DefaultGrace-late, 0)
		if has, _, _ := h.l.Remaining(7, 1); has != 10*time.Second {
			t.Errorf("%v after the election lease 1 has %v", late, has)
		}
		h.l.LeaseGranted(kv.Lease{ID: 3, TTL: 5})
		h.pass(5*time.Second - 1)
		h.over(t)
		h.pass(1)
		if left == 0 {
			h.over(t, 2, 3)
		} else {
			h.over(t, 3) // nobody before can have renewed it
			h.pass(left - 1)
			h.over(t)
			h.pass(1)
			h.over(t, 2)
		}
		h.l.LeaseGone(2)
		h.l.LeaseGone(3)
		h.pass(5*time.Second - 1)
		h.over(t)
		h.pass(1)
		h.over(t, 1)
	}
	h := newHand() // it doesn't know when it was elected
	h.l.TakeOver(7, leaseList{{ID: 1, TTL: 10}})
	h.pass(10*time.Second + DefaultGrace - 1)
	h.over(t)
}

// TestGraceAndOrder: leases are listed in the order of their renewals, also during the
// grace, when they have the same deadline.
func TestGraceAndOrder(t *testing.T) {
	h := newHand()
	h.l.SetLeader(7, true)
	h.l.TakeOver(7, leaseList{{ID: 1, TTL: 10}, {ID: 2, TTL: 10}})
	h.pass(1)
	h.l.LeaseGranted(kv.Lease{ID: 4, TTL: 10})
	h.pass(1)
	h.l.LeaseGranted(kv.Lease{ID: 3, TTL: 10})
	h.pass(1)
	h.renew(t, 1, Result{Found, 10})
	if ids, _ := h.l.Leases(); !slices.Equal(ids, []int64{4, 3, 2, 1}) {
		t.Errorf("listed as %v", ids)
	}
}

// TestClockRates: a leader with a fast clock respects the last renewal of a leader
// with a slow clock, even with the highest MaxAge.
func TestClockRates(t *testing.T) {
	now := time.Unix(1000, 0)
	begun := now
	at := func(rate float64) func() time.Time {
		return func() time.Time { return begun.Add(time.Duration(float64(now.Sub(begun)) * rate)) }
	}
	slow, fast := New(Options{Clock: at(0.76), MaxAge: DefaultGrace * 3 / 4}), New(Options{Clock: at(1)})
	slow.confirm(slow.confirmationNow(3))
	fast.SetLeader(4, true)
	for term, l := range map[uint64]*Lessor{3: slow, 4: fast} {
		l.TakeOver(term, leaseList{{ID: 1, TTL: 10}})
	}
	promised := now
	for slow.renewAtOnce(3, []int64{1}) != nil {
		promised = now.Add(10 * time.Second)
		now = now.Add(time.Millisecond)
		fast.Expired(1) // it looks at its clock
	}
	if promised.Sub(begun) < 10*time.Second+DefaultGrace/2 {
		t.Fatalf("it renewed at once for only %v", promised.Sub(begun)-10*time.Second)
	}
	for ; now.Before(promised); now = now.Add(time.Millisecond) {
		if over, _ := fast.Expired(1); len(over) > 0 {
			t.Fatalf("the lease is over %v before what was promised", promised.Sub(now))
		}
	}
}

// TestGraceAndRenewal: a renewal does not end the grace, because the previous leader
// may have renewed the lease later.
func TestGraceAndRenewal(t *testing.T) {
	h := newHand()
	h.l.SetLeader(7, true)
	h.l.TakeOver(7, leaseList{{ID: 1, TTL: 10}})
	h.pass(1)
	h.renew(t, 1, Result{Found, 10})
	h.pass(10*time.Second + DefaultGrace - 2)
	h.over(t)
	h.pass(1)
	h.over(t, 1)
}

// TestConfirmedAhead: of many renewals, only the first waits for a quorum. Later
// confirmations happen in the background.
func TestConfirmedAhead(t *testing.T) {
	for _, far := range []bool{false, true} {
		alone(t, func(t *testing.T, n *fakeNode, k *Keeper) {
			n.slow = 20 * time.Millisecond
			waited := 0
			for range 1000 {
				begun := time.Now()
				var err error
				if far {
					_, err = k.answer(t.Context(), 2, appendInt([]byte{renewRequest}, 7))
				} else {
					_, err = k.Renew(t.Context(), []int64{7})
				}
				if err != nil {
					t.Fatal(err)
				}
				if time.Since(begun) > 0 {
					waited++
				}
				time.Sleep(10 * time.Millisecond)
			}
			if rounds := n.rounds(); waited != 1 || rounds < 100 || rounds > 230 {
				t.Errorf("%d renewals waited, want the first; there were %d rounds in 10 s", waited, rounds)
			}
		})
	}
}

// TestDeposedAtOnce: a follower renews nothing, even with a recent confirmation. A
// member that leads again needs a new confirmation.
func TestDeposedAtOnce(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, k *Keeper) {
		if got, err := k.Renew(t.Context(), []int64{7}); err != nil || got[0] != 60 {
			t.Fatalf("renewed: %v, %v", got, err)
		}
		n.mu.Lock()
		n.onGlance = func() { n.glance.Leader, n.glance.Term = 2, 4 } // between two looks
		n.mu.Unlock()
		if ttl, ok := k.RenewAtOnce(7); ok {
			t.Errorf("renewed by a member that follows by then: %d", ttl)
		}
		n.mu.Lock()
		n.onRead = func() { t.Error("a member that follows asks a quorum") }
		n.mu.Unlock()
		if got, err := k.answer(t.Context(), 2, appendInt([]byte{renewRequest}, 7)); !errors.Is(err, errNotLeader) {
			t.Errorf("answered by a member that follows: %v, %v", got, err)
		}
		n.endTerm()
		n.mu.Lock()
		n.onRead = nil
		n.mu.Unlock()
		before := n.rounds()
		n.elect(t, k, 5)
		if got, err := k.Renew(t.Context(), []int64{7}); err != nil || got[0] != 60 || n.rounds() == before {
			t.Errorf("renewed by one that leads again: %v, %v, and a quorum was asked %d times", got, err, n.rounds()-before)
		}
	})
}

// TestNoGoroutineAfterClose: a renewal after Close starts no goroutine.
func TestNoGoroutineAfterClose(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, k *Keeper) {
		if _, err := k.Renew(t.Context(), []int64{7}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(DefaultMaxAge / 2)
		k.close()
		k.confirmInAdvance(3)
		if k.spawn(func() { t.Error("it began") }) || k.confirming.Load() {
			t.Error("a confirmation is under way")
		}
		n.stand(2, 4)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if got, err := k.Renew(ctx, []int64{7}); err == nil {
			t.Errorf("renewed after the end: %v", got)
		}
	})
}
