package drill

import (
	"context"
	"slices"
	"time"
)

// failToJoin gives a member an empty disk while a firewall cuts it off from the other members, or while its seeds
// are stale. Clients that have the endpoints of all members must be served, whether they were connected before or not.
func failToJoin(e *episode, d dice) bool {
	m, stale, joinOnly := e.target(d), d.percent(50), d.percent(50)
	if e.voters < 3 || e.hasWitness() {
		return false
	}
	// Only one of several founders can be started with its first flags, and without --join-only.
	joinOnly = joinOnly || e.founders < 3 || !slices.Contains(e.Hosts()[:e.founders], m.Host)
	program := e.newCaller("root")
	old, err := program.connect(e.ctx)
	if err != nil {
		return false
	}
	defer old.close()
	e.say("%s gets an empty disk and can't join; stale seeds: %v, --join-only: %v", m.Name, stale, joinOnly)
	if !stale {
		defer e.cutOff(m, e.others(m), true, true)()
	}
	e.destroyed.Store(true)
	release := m.hold()
	m.replaceDisk(nil)
	m.setSeeds(stale, joinOnly)
	release()
	defer func() {
		if m.setSeeds(false, true); stale || !joinOnly {
			e.say("the operator restarts %s with the current seeds", m.Name)
			m.Stop()
		}
	}()
	e.sleep(joinerPatience * e.options.electionTimeout)
	err = within(e.ctx, 5*time.Second, func(ctx context.Context) error {
		f, err := old.follow(ctx, registerPrefix+"old/")
		for n := 0; n < len(e.all()) && err == nil; n++ { // the client takes its endpoints in turn
			err = old.checkWatch(e.ctx, f)
		}
		return err
	})
	for n := 0; n < len(e.all()) && err == nil; n++ {
		_, err = program.startProgram(e.ctx, "program")
	}
	if err != nil && !e.isOverQuota(err) {
		e.fail("a client with all endpoints is not served while %s can't join: %v", m.Name, err)
	}
	return true
}

// joinerPatience is the number of election timeouts for which a node may expect that its cluster is about to be founded.
const joinerPatience = 10

// setSeeds changes the flags for the member's next start.
func (m *member) setSeeds(stale, joinOnly bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stale, m.joinOnly = stale, joinOnly
}
