package drill

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// In a run with two regions, three members found the cluster in the east, and three join it in the west.
const (
	east, west    = "east", "west"
	regionSize    = 3
	regionPercent = 10 // of the runs
)

// These situations need two regions.
const (
	twoRegions     = "regions"
	moveReversed   = "a move that is reversed halfway"
	movePaused     = "a move that is paused halfway"
	moveLostLeader = "a move that loses its leader halfway"
	moveCut        = "a move that loses the link halfway"
)

// regionActions lists the faults and steps that need two regions. Most episodes of such a run have one.
var regionActions = []action{
	{"move", 8, ordinary, moveAndInterrupt},
	{"region-partition", 3, ordinary, partitionRegions},
	{"planned-move", 2, alone, moveUndisturbed},
	{"standby-outage", 2, alone, loseStandby},
	{"promotion", 6, alone, promoteStandby},
}

// regions describes the two regions of a run. It is zero in a run without regions.
type regions struct {
	zones int           // in each region
	delay time.Duration // of the link, in one direction
}

// drawRegions uses its own random source, so that it doesn't change the other runs. A drill that selects its runs with
// -with or -size gets regions only on request.
func drawRegions(seed uint64) regions {
	d := dice{rand.New(rand.NewPCG(seed, 5))}
	drawn := d.percent(regionPercent) && *with == "" && *size == 0
	if !drawn && !requested(twoRegions) && !slices.ContainsFunc(regionActions, func(a action) bool { return requested(a.name) }) {
		return regions{}
	}
	return regions{zones: pick(d, 1, regionSize), delay: pick[time.Duration](d, 10, 40, 75) * time.Millisecond}
}

func (r *run) hasRegions() bool { return r.regions.zones > 0 }

// zonesIn returns the zones of a region, such as east-1 and east-2.
func (r *run) zonesIn(region string) (zones []string) {
	for i := range r.regions.zones {
		zones = append(zones, fmt.Sprint(region, "-", i+1))
	}
	return zones
}

// zoneOf returns the zone of a host, or "" for a client and in a run without regions.
func (r *run) zoneOf(host string) string {
	n, err := strconv.Atoi(strings.TrimPrefix(host, "n"))
	if err != nil || !r.hasRegions() {
		return ""
	}
	return r.zonesIn([]string{east, west}[(n-1)/regionSize%2])[(n-1)%r.regions.zones]
}

func (r *run) regionOf(host string) string {
	region, _, _ := strings.Cut(r.zoneOf(host), "-")
	return region
}

func (m *member) region() string { return m.run.regionOf(m.Name) }

// linkDelay returns the delay between a member and another host. Clients are near all members.
func (r *run) linkDelay(member, other string) time.Duration {
	if region := r.regionOf(other); region == "" || region == r.regionOf(member) {
		return 0
	}
	return r.regions.delay
}

func (r *run) membersIn(region string) []*member {
	return slices.DeleteFunc(r.everyone(), func(m *member) bool { return m.region() != region })
}

// sides returns the region of the leader, and the other one.
func (r *run) sides() (voting, standby string) {
	if r.leader().region() == east {
		return east, west
	}
	return west, east
}

// addStandby adds the west to a cluster that was just founded.
func (e *episode) addStandby() {
	e.reach(twoRegions)
	e.say("two regions with %d zones each, and a delay of %v", e.regions.zones, e.regions.delay)
	e.mustSetPolicy(e.votesIn(east))
	for range regionSize {
		e.startNewMember()
	}
	e.heal()
}

// votesIn returns the setting that moves the votes to a region.
func (r *run) votesIn(region string) map[string]string {
	return map[string]string{"voter-zones": strings.Join(r.zonesIn(region), ",")}
}

func (r *run) setPolicy(settings map[string]string) bool {
	return r.try(fmt.Sprint("policy set ", settings), func(ctx context.Context) error {
		return errorOf(r.root.admin(r.leader()).SetPolicy(ctx, admin.PolicyEdit{Settings: settings}))
	})
}

func (r *run) mustSetPolicy(settings map[string]string) {
	if !r.setPolicy(settings) {
		r.fail("a healthy cluster doesn't accept the settings %v", settings)
	}
}

// status returns the member's status, which is empty if no server runs.
func (m *member) status() *cluster.Status {
	if s := m.Server(); s != nil {
		return s.Status()
	}
	return &cluster.Status{}
}

// countVotes returns the number of voters inside and outside voter-zones.
func countVotes(s *cluster.Status) (inside, outside int) {
	for _, m := range s.Members {
		if m.Role == cluster.Voter && s.Policy.VotesIn(m.Zone) {
			inside++
		} else if m.Role == cluster.Voter {
			outside++
		}
	}
	return inside, outside
}

// checkVotes returns an error unless the voting region has all votes, and would survive a failure.
func (r *run) checkVotes() error {
	for _, m := range r.all() {
		s := m.status()
		if s.Policy.Paused != "" {
			return errors.New("changes of the membership are paused")
		}
		if inside, outside := countVotes(s); len(s.Policy.VoterZones) > 0 && (inside < regionSize || outside > 0) {
			return fmt.Errorf("%s knows %d voters in %v, and %d elsewhere", m.Name, inside, s.Policy.VoterZones, outside)
		}
	}
	return nil
}

// voteLog records the promotions and demotions of members, and the changes of voter-zones, by their index in the log.
type voteLog struct {
	mu     sync.Mutex
	events map[uint64][]event.Event
}

func (l *voteLog) note(e event.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.events == nil {
		l.events = map[uint64][]event.Event{}
	}
	switch e := e.(type) {
	case event.Promoted:
		l.events[e.Index] = append(l.events[e.Index], e)
	case event.Demoted:
		l.events[e.Index] = append(l.events[e.Index], e)
	case event.PolicyChanged:
		l.events[e.Index] = append(l.events[e.Index], e)
	}
}

// checkPromotedMembers checks that no member outside voter-zones has got a vote during the episode, except from
// another one. start is the leader's status before the episode.
func (e *episode) checkPromotedMembers(start *cluster.Status) {
	if e.reformed.Load() || e.history.abandoned() { // an index may stand for two entries
		return
	}
	e.votes.mu.Lock()
	events, policy := maps.Clone(e.votes.events), start.Policy
	e.votes.mu.Unlock()
	maps.DeleteFunc(events, func(index uint64, _ []event.Event) bool { return index <= start.Applied })
	for _, index := range slices.Sorted(maps.Keys(events)) {
		replaces := slices.ContainsFunc(events[index], func(x event.Event) bool {
			d, ok := x.(event.Demoted)
			return ok && !policy.VotesIn(e.zoneOf(d.Name))
		})
		for _, x := range events[index] {
			if c, ok := x.(event.PolicyChanged); ok && c.Settings["voter-zones"] != "" {
				policy.VoterZones = strings.Split(c.Settings["voter-zones"], ",")
			} else if p, ok := x.(event.Promoted); ok && !replaces && !policy.VotesIn(e.zoneOf(p.Name)) {
				e.fail("%s is promoted at index %d, outside the voter-zones %v", p.Name, index, policy.VoterZones)
			}
		}
	}
}

// cutRegions blocks the link from east to west, from west to east, or both, until repair is called.
func (e *episode) cutRegions(westward, eastward bool) (repair func()) {
	e.say("the link between the regions is cut: westward %v, eastward %v", westward, eastward)
	var repairs []func()
	for _, m := range e.membersIn(east) {
		repairs = append(repairs, e.cutOff(m, e.membersIn(west), westward, eastward))
	}
	return callAll(repairs)
}

// stopRegion ends all processes of a region, and keeps them stopped until release is called.
func (e *episode) stopRegion(region string, how ending) (release func()) {
	e.say("all members in the %s crash", region)
	var releases []func()
	for _, m := range e.membersIn(region) {
		releases = append(releases, m.hold())
		e.end(m, how)
	}
	return callAll(releases)
}

func callAll(functions []func()) func() {
	return func() {
		for _, f := range functions {
			f()
		}
	}
}

func partitionRegions(e *episode, d dice) bool {
	direction, duration := d.IntN(4), d.between(time.Second, 15*time.Second)
	defer e.cutRegions(direction != 0, direction != 1)()
	e.sleep(duration)
	return true
}

// moveAndInterrupt moves the votes to the other region, and interferes when one or two have moved.
func moveAndInterrupt(e *episode, d dice) bool {
	after, how, duration := 1+d.IntN(2), drawEnding(d), d.between(time.Second, 8*time.Second)
	interruption := pick(d, moveReversed, movePaused, moveLostLeader, moveCut)
	from, to := e.sides()
	if !e.setPolicy(e.votesIn(to)) {
		return false
	}
	halfway := func() bool {
		inside, outside := countVotes(e.leader().status())
		return inside >= after && outside > 0
	}
	for began := time.Now(); !halfway(); {
		if time.Since(began) > 20*time.Second || !sleep(e.ctx, 5*time.Millisecond) {
			return true // other faults hold the move up
		}
	}
	e.say("this is %s", interruption)
	switch interruption {
	case moveReversed:
		if !e.setPolicy(e.votesIn(from)) {
			return true
		}
	case movePaused: // the operator resumes during the healing
		if !e.setPolicy(map[string]string{"paused": "by the drill"}) || !halfway() {
			return true
		}
	case moveLostLeader:
		m := e.leader()
		defer m.hold()()
		e.end(m, how)
	case moveCut:
		defer e.cutRegions(true, true)()
	}
	e.reach(interruption)
	e.sleep(duration)
	return true
}

func resume(e *episode, _ *member, _ event.Reason) bool {
	return e.setPolicy(map[string]string{"paused": ""})
}

// keepUsing writes, watches and renews a lease through one member, until stop is called. None of that may fail.
func (e *episode) keepUsing(m *member, during string) (stop func()) {
	ctx, cancel := context.WithCancel(e.ctx)
	var using sync.WaitGroup
	failed := func(what string, err error) {
		if ctx.Err() == nil && !e.isOverQuota(err) {
			e.fail("%s at %s has failed during %s: %v", what, m.Name, during, err)
		}
	}
	if l, err := e.root.grant(ctx, m, 3); err != nil { // this also logs in
		failed("a grant", err)
	} else {
		using.Go(func() {
			e.root.keepAlive(ctx, m, l)
			failed("a lease", rpctypes.ErrLeaseNotFound)
		})
	}
	using.Go(func() {
		for began := time.Now(); ; {
			last, _ := e.history.revisions()
			// A new watch with an outdated login token is refused, and the caller logs in again.
			if err := e.root.watch(ctx, m, last+1, 0); !e.root.expired(err.Error()) || time.Since(began) > time.Second {
				failed("a watch", err)
				return
			}
		}
	})
	using.Go(func() {
		put := func(ctx context.Context) error { return e.root.put(ctx, m, registerPrefix+"steady", 10) }
		for sleep(ctx, 200*time.Millisecond) {
			if err := within(ctx, 3*time.Second, put); err != nil {
				failed("a put", err)
			}
		}
	})
	return func() {
		cancel()
		using.Wait()
	}
}

func (r *run) isOverQuota(err error) bool {
	return r.options.quota > 0 && (errors.Is(err, rpctypes.ErrGRPCNoSpace) || errors.Is(err, rpctypes.ErrNoSpace))
}

// moveUndisturbed moves the votes while nothing fails. That may cost one change of the leader, and no request.
func moveUndisturbed(e *episode, d dice) bool {
	defer e.keepUsing(pick(d, e.all()...), "a planned move")()
	_, to := e.sides()
	term := e.term()
	e.mustSetPolicy(e.votesIn(to))
	e.heal()
	if now, _ := e.sides(); now != to || e.term() != term+1 {
		e.fail("after a move to the %s in term %d, the leader is in the %s in term %d", to, term, now, e.term())
	}
	return true
}

// loseStandby stops the standby region or cuts it off, for longer than remove-after. The voting region must go on as
// before, and keep the standby's members.
func loseStandby(e *episode, d dice) bool {
	cut, how := d.percent(60), drawEnding(d)
	_, standby := e.sides()
	e.mustSetPolicy(map[string]string{"dead-after": "6s", "remove-after": "8s"})
	defer e.keepUsing(e.leader(), "an outage of the standby")()
	before := e.leader().status()
	if cut {
		defer e.cutRegions(true, true)()
	} else {
		defer e.stopRegion(standby, how)()
	}
	e.sleepQuietly(18 * time.Second)
	e.checkStillStandby(standby, before.Term)
	if now := e.leader().status(); now.Term != before.Term || len(now.Members) != len(before.Members) {
		e.fail("the cluster had %d members in term %d, and has %d in term %d after an outage of the standby",
			len(before.Members), before.Term, len(now.Members), now.Term)
	}
	e.mustSetPolicy(map[string]string{"dead-after": "", "remove-after": ""})
	return true
}

// checkStillStandby checks that a region that has lost the voters in the given term has not taken over by itself.
func (e *episode) checkStillStandby(region string, term uint64) {
	for _, m := range e.membersIn(region) {
		s := m.status()
		votes := slices.ContainsFunc(s.Members, func(o cluster.MemberStatus) bool { return o.ID == s.Self.ID && o.Role == cluster.Voter })
		if s.Term > term || votes {
			e.fail("%s of the standby region is a %s in term %d, which was %d; it votes: %v", m.Name, s.State, s.Term, term, votes)
		}
	}
}
