package drill

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/admin"
)

// replaceGeneration replaces all members with data by machines with new names, as an autoscaling group does. It starts
// the new machines, and then stops the old ones within half a second. The cluster must heal without an operator.
func replaceGeneration(e *episode, d dice) bool {
	old := e.all()
	// With etcd's flags all members vote, and the operator removes them.
	if e.options.etcdFlags || len(old) > 3 || e.voters != len(e.everyone()) || e.voters == 2 {
		return false
	}
	if e.options.witness && len(e.Hosts()) == 2 { // the next machine would be the witness, which can't take the data
		return false
	}
	var delays []time.Duration
	for range old {
		delays = append(delays, d.between(0, 500*time.Millisecond))
		e.startNewMember()
	}
	e.heal()
	var stops sync.WaitGroup
	for i, m := range old {
		m.hold()
		stops.Go(func() {
			e.sleep(delays[i])
			e.say("the operator terminates %s", m.Name)
			m.Stop()
		})
	}
	stops.Wait()
	e.mu.Lock()
	e.members = slices.DeleteFunc(e.members, func(m *member) bool { return slices.Contains(old, m) })
	e.mu.Unlock()

	removeAfter := func(value string) {
		edit := admin.PolicyEdit{Settings: map[string]string{"remove-after": value}}
		set := func(ctx context.Context) error { return errorOf(e.root.admin(e.leader()).SetPolicy(ctx, edit)) }
		if !e.try("policy set remove-after="+value, set) {
			e.fail("the new machines can't change the policy")
		}
	}
	removeAfter("40s")
	e.heal() // waits until the old members are gone
	removeAfter("")
	if now := e.run.voters(); now < e.voters {
		e.fail("%d members vote, and %d did before the machines were replaced", now, e.voters)
	}
	return true
}
