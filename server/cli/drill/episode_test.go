package drill

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
)

// action is a fault, or a step of an operator.
type action struct {
	name   string
	weight int // how often it is drawn, in relation to the others
	kind   kind
	// play carries out the action, and undoes what is temporary. It first draws all that it needs, so that the
	// choices don't depend on what happens. It reports whether the action applies to this cluster.
	play func(e *episode, d dice) bool
}

// kind says with which other actions an action may overlap.
type kind int

const (
	ordinary    kind = iota // with any
	destructive             // it destroys data on a disk; an episode has at most one such action
	alone                   // with none, because it checks what must work while nothing else fails
)

// episode is a set of overlapping actions, and the healing that follows.
type episode struct {
	*run
	voters int // at the start
	votes  voteLog

	mayLoseWrites atomic.Bool  // the faults are beyond what a replicated log can survive
	mustKeep      atomic.Int64 // even so, the writes up to this revision must be there after the healing
	powerFailed   atomic.Bool  // a member may have forgotten which entries are committed
	destroyed     atomic.Bool  // a disk was damaged, wiped or put back
	scrubWithin   atomic.Int64 // the time that the scrub may need to find the damage of this episode
	reformed      atomic.Bool  // the operator has re-formed the cluster around one member
}

func (r *run) playEpisode(actions ...action) {
	e := &episode{run: r, voters: r.voters()}
	r.episode.Store(e)
	start := r.leader().status()
	r.say("an episode begins with %d voters", e.voters)
	// While another fault lets the witness replace a member, the destroyed disk may have the only copy of a write.
	if e.hasWitness() && len(actions) > 1 && slices.ContainsFunc(actions, func(a action) bool { return a.kind == destructive }) {
		e.mayLoseWrites.Store(true)
	}
	stopWatching := func() {}
	if actions[0].kind != alone { // an action that runs alone may count requests and connections
		_, stopWatching = wait.Go(r.ctx, r.watchVerdicts)
	}
	var playing sync.WaitGroup
	for _, a := range actions {
		d := r.dice.split()
		playing.Go(func() {
			if sleep(r.ctx, d.between(0, 3*time.Second)) && a.play(e, d) {
				r.reach(a.name)
			}
		})
	}
	playing.Wait()
	e.heal()
	stopWatching()
	if d := time.Duration(e.scrubWithin.Load()); d > 0 && e.ctx.Err() == nil {
		e.sleepQuietly(d)
		e.heal()
	}
	e.checkKeptWrites()
	e.checkQuietWatch()
	e.checkPromotedMembers(start)
	if !r.history.abandoned() {
		r.episode.Store(&episode{run: r, voters: r.voters()})
	}
}

func allActions() []action { return slices.Concat(faults, steps, regionActions) }

// byWeight returns a list that has each action as often as its weight says.
func byWeight(actions []action) (weighted []action) {
	for _, a := range actions {
		weighted = append(weighted, slices.Repeat([]action{a}, a.weight)...)
	}
	return weighted
}

// drawActions returns up to three actions that may overlap. One of them is from the flag -with, if that
// names any.
func (r *run) drawActions(d dice) (drawn []action) {
	weighted := byWeight(slices.Concat(faults, steps))
	wanted := slices.DeleteFunc(allActions(), func(a action) bool { return !requested(a.name) })
	if r.hasRegions() {
		weighted = byWeight(allActions())
		if len(wanted) == 0 && d.percent(80) {
			wanted = byWeight(regionActions)
		}
	}
	if len(wanted) == 0 {
		wanted = weighted
	}
	drawn = append(drawn, pick(d, wanted...))
	for range d.IntN(3) {
		a := pick(d, weighted...)
		conflicts := func(b action) bool {
			return a.name == b.name || a.kind == alone || b.kind == alone || a.kind == destructive && b.kind == destructive
		}
		if !slices.ContainsFunc(drawn, conflicts) {
			drawn = append(drawn, a)
		}
	}
	return drawn
}

// voters returns the number of voters, as the leader knows it.
func (r *run) voters() (n int) {
	if s := r.leader().Server(); s != nil {
		for _, m := range s.Status().Members {
			if m.Role == cluster.Voter {
				n++
			}
		}
	}
	return n
}

// target returns the member with data that a fault hits. It is the leader more often than any other.
func (e *episode) target(d dice) *member { return e.targetAmong(d, e.all()) }

// anyTarget is like target, but may return a witness.
func (e *episode) anyTarget(d dice) *member { return e.targetAmong(d, e.everyone()) }

func (e *episode) targetAmong(d dice, members []*member) *member {
	m := pick(d, members...)
	if d.percent(30) {
		return e.leader()
	}
	return m
}

func (e *episode) sleep(d time.Duration) { sleep(e.ctx, d) }

// sleepQuietly sleeps while the clients send few requests, so that a long wait takes little CPU time.
func (e *episode) sleepQuietly(d time.Duration) {
	began := time.Now()
	e.quiet.Store(true)
	e.sleep(d)
	e.quiet.Store(false)
	e.quietFor.Add(int64(time.Since(began)))
}
