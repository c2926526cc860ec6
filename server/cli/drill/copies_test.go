package drill

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// requireCopies sets on how many disks a write must be before any client sees it. A higher number applies only to later
// writes.
func (r *clientHistory) requireCopies(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.minCopies = n
	for _, w := range r.writes {
		w.minCopies = min(w.minCopies, n)
	}
}

// checkCopies checks a write whose value a client has read or watched. r.mu must be held.
func (r *clientHistory) checkCopies(w *write) {
	if len(w.disks) < w.minCopies {
		r.tooFewCopies = fmt.Errorf("a client has seen %s, which is only on the disks %v, with min-copies=%d", w.label, w.disks, w.minCopies)
	}
}

// loseACopy sets min-copies to the number of voters with data, and takes one of them away while the clients write. The
// operator lowers the setting again before that member returns.
func loseACopy(e *episode, d dice) bool {
	m, how, cut, restarts := e.target(d), drawEnding(d), d.percent(50), d.percent(50)
	if e.voters != 3 || len(e.everyone()) != 3 {
		return false
	}
	set := func(value string) bool {
		edit := admin.PolicyEdit{Settings: map[string]string{"min-copies": value}}
		return e.try("policy set min-copies="+value, func(ctx context.Context) error {
			return errorOf(e.root.admin(e.leader()).SetPolicy(ctx, edit))
		})
	}
	copies := len(e.all())
	if set(strconv.Itoa(copies)) {
		e.history.requireCopies(copies)
	}
	e.sleep(time.Second)
	defer m.hold()()
	if e.say("%s is lost; cut off: %v", m.Name, cut); cut {
		defer e.cutOff(m, e.others(m), true, true)()
	} else {
		e.end(m, how)
	}
	if e.sleep(5 * time.Second); restarts {
		e.end(e.leader(), how)
		e.sleep(8 * time.Second)
	}
	// A new node could hold the missing copy, so its approval must not wait for that copy.
	approve := func(ctx context.Context) error { return errorOf(e.root.admin(e.leader()).Approve(ctx, "spare:2380")) }
	for try := 1; !e.try("approve spare:2380", approve) && e.ctx.Err() == nil; try++ {
		if try == 2 {
			e.fail("no node can be approved while %s is away", m.Name)
		}
	}
	e.history.requireCopies(0)
	for try := 1; !set("") && e.ctx.Err() == nil; try++ {
		if try == 2 {
			e.fail("min-copies can't be lowered while %s is away", m.Name)
		}
	}
	e.sleep(time.Second)
	for _, a := range e.leader().status().Announced {
		if replicated.Expects(a, "spare:2380") {
			e.try("remove spare", func(ctx context.Context) error {
				return errorOf(e.root.admin(e.leader()).Remove(ctx, a.ID.String(), false))
			})
		}
	}
	return true
}

// stopSite stops all members together, and starts only one with data and the witness. That member must lead, or say that
// it has missed writes.
func stopSite(e *episode, d dice) bool {
	m := e.target(d)
	if !e.hasWitness() || e.voters != 3 || len(e.everyone()) != 3 {
		return false
	}
	e.say("the site stops, and returns with %s and the witness", m.Name)
	e.changes.Add(1)
	var stopping sync.WaitGroup
	var first []func()
	for _, o := range e.everyone() {
		release := o.hold()
		defer release()
		if o == m || o.isWitness() {
			first = append(first, release)
		}
		stopping.Go(o.Stop)
	}
	stopping.Wait()
	e.restartAll(d, first)
	e.sleep(12 * e.options.electionTimeout)
	_, behind := m.reason(reasoncode.WitnessAhead)
	if s := m.Server(); s != nil && s.Status().Leader == 0 && !behind && e.ctx.Err() == nil {
		e.fail("%s doesn't lead with the witness: %v", m.Name, s.Node().Why())
	}
	return true
}
