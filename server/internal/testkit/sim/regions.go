package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/replicated"
)

// This file simulates clusters in two regions. The setting voter-zones lists the zones that may have voters, and
// these invariants must hold:
//
//   - No change adds a vote outside voter-zones, or removes a member there for its silence.
//   - Only an operator changes voter-zones.
//   - After the faults, all voters are inside voter-zones.

var (
	voteMoved       = expect("regions: a vote moved into voter-zones")
	moveCompleted   = expect("regions: the last vote left a region")
	moveReversed    = expect("regions: a move was reversed halfway")
	movePaused      = expect("regions: a move was paused halfway")
	moveLostLeader  = expect("regions: the leader died halfway through a move")
	moveCut         = expect("regions: the link was cut halfway through a move")
	witnessMoved    = expect("regions: a move took or gave the vote of a witness")
	regionsCut      = expect("regions: the link was cut")
	regionDown      = expect("regions: a whole region was down")
	regionRefilled  = expect("regions: an operator added a machine for a move")
	standbyOutlived = expect("regions: a standby was away for longer than remove-after")
)

// RegionSeeds is the first of the random seeds that simulate a two-region cluster. They have a separate range so that
// lower seeds still produce the scenarios that tests and mutation tests rely on.
const RegionSeeds = 1_000_000_000_000

// regionRuns sets how often [Seeds] adds a two-region simulation: once per regionRuns single-region simulations. A
// two-region simulation takes about five times as long.
const regionRuns = 20

// Seeds returns the seeds to simulate for run n: n itself and, for some runs, a seed for a two-region cluster.
func Seeds(n uint64) []uint64 {
	if n < RegionSeeds && n%regionRuns == 0 {
		return []uint64{n, RegionSeeds + n/regionRuns}
	}
	return []uint64{n}
}

// The first three machines found the cluster in the east, and the next three join it in the west.
const (
	east, west = "east", "west"
	regionSize = 3
)

// withRegions returns the simulation parameters p, changed to describe a cluster in two regions.
func withRegions(seed uint64, p plan) plan {
	r := rand.New(rand.NewPCG(seed, 6))
	p.founders, p.zones = regionSize, []int{1, regionSize}[r.IntN(2)]
	p.linkDelay = []instant{5, 40, 75, 150}[r.IntN(4)] * millisecond
	p.policy.TargetVoters = []int{0, regionSize}[r.IntN(2)]
	if r.IntN(4) > 0 { // otherwise both regions vote until the first move
		p.policy.VoterZones = p.zonesIn(east)
	}
	p.roles = [maxNodes]cluster.NodeRole{}
	for _, i := range []int{regionSize - 1, 2*regionSize - 1} {
		if r.IntN(4) == 0 {
			p.roles[i] = cluster.Witness
		}
	}
	return p
}

func (p plan) hasRegions() bool { return p.linkDelay > 0 }

// zonesIn returns the zones of a region, such as east-1 and east-2.
func (p plan) zonesIn(region string) (zones []string) {
	for i := range p.zones {
		zones = append(zones, fmt.Sprint(region, "-", i+1))
	}
	return zones
}

func regionOf(zone string) string {
	region, _, _ := strings.Cut(zone, "-")
	return region
}

func otherRegion(region string) string {
	if region == east {
		return west
	}
	return east
}

// votingRegion returns the region whose members may vote according to the setting voter-zones, or "" if the cluster has
// not stored that setting.
func (w *World) votingRegion() string {
	return regionOf(strings.Join(w.checker.latest.Policy.VoterZones, ","))
}

// nodesIn returns the machines of a region that are still in use.
func (w *World) nodesIn(region string) []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n.gone || regionOf(n.zone) != region })
}

// linkDelay returns the additional time that a packet takes between two machines.
func (w *World) linkDelay(a, b *node) instant {
	if regionOf(a.zone) == regionOf(b.zone) {
		return 0
	}
	return w.plan.linkDelay
}

// regionKinds lists further faults and commands for runs with two regions.
var regionKinds = []kind{
	{"move the votes", 10, (*World).moveVotes},
	{"interrupt a move", 8, func(w *World, f Fault) { w.interruptions = append(w.interruptions, f) }},
	{"cut the regions apart", 3, func(w *World, _ Fault) { w.cutRegions() }},
	{"region down", 2, func(w *World, f Fault) { w.killRegion(regionOf(w.node(f.A).zone)) }},
	{"repair all", 14, (*World).repairAll},
}

// addRegionFaults turns about half of the faults in s into region faults. It keeps the total number of faults the same,
// because votes move between regions only while almost all machines are healthy.
func addRegionFaults(seed uint64, s Script) {
	var weighted []string
	for _, k := range regionKinds {
		weighted = append(weighted, slices.Repeat([]string{k.kind}, k.weight)...)
	}
	r := rand.New(rand.NewPCG(seed, 7))
	for i := range s {
		if r.IntN(2) == 0 {
			s[i].Kind = weighted[r.IntN(len(weighted))]
		}
	}
}

// moveVotes asks the cluster to move all votes out of the leader's region, by changing the setting voter-zones.
func (w *World) moveVotes(f Fault) {
	w.onLeader(func(n *node) { w.setVoterZones(w.node(f.A).member(), otherRegion(regionOf(n.zone))) })
}

func (w *World) setVoterZones(p *process, region string) {
	w.ops.set(p, map[string]string{"voter-zones": strings.Join(w.plan.zonesIn(region), ",")})
}

func (w *World) cutRegions() {
	if w.saw(regionsCut); isMoving(&w.checker.latest) {
		w.saw(moveCut)
	}
	for _, a := range w.nodesIn(east) {
		for _, b := range w.nodesIn(west) {
			w.net.separate(a, b)
		}
	}
}

func (w *World) killRegion(region string) {
	w.saw(regionDown)
	for _, n := range w.nodesIn(region) {
		n.kill()
	}
}

func (w *World) repairAll(f Fault) {
	w.net.repair()
	for _, n := range w.nodes {
		n.disk.stalled, n.disk.full, n.disk.slow = false, false, 0
	}
	if w.startAll(); w.checker.latest.Policy.Paused != "" {
		w.resumeChanges(f)
	}
}

// interruptMove disrupts a move of the voters between regions by injecting the next queued fault. It is called after
// each voter has moved.
func (w *World) interruptMove() {
	if w.healing || len(w.interruptions) == 0 {
		return
	}
	f := w.interruptions[0]
	w.interruptions = w.interruptions[1:]
	w.logf("the move is interrupted: %s", f)
	switch f.N % 6 {
	case 0:
		w.onLeader(func(n *node) { w.setVoterZones(n.member(), otherRegion(w.votingRegion())) })
	case 1:
		w.pauseChanges(f)
	case 2:
		w.restartLeader(f)
	case 3:
		w.cutRegions()
	case 4:
		w.killRegion(regionOf(w.node(f.A).zone))
	default:
		w.powerLater(f)
	}
}

// votersOutside returns the number of voters whose zone is not listed in the setting voter-zones.
func votersOutside(m *replicated.Membership) (n int) {
	for _, x := range m.Members {
		if x.Role == cluster.Voter && !m.Policy.VotesIn(x.Zone) {
			n++
		}
	}
	return n
}

// isMoving reports whether the votes are moving between regions: some voters are in the zones of the setting
// voter-zones, and some are not.
func isMoving(m *replicated.Membership) bool {
	n := votersOutside(m)
	return n > 0 && n < len(m.Voters())
}

// checkRegions checks that a membership change respects the setting voter-zones, which lists the zones that may have
// voters. why says who has requested the change.
func (w *World) checkRegions(why string, at uint64, before, after *replicated.Membership) {
	if old, now := before.Policy.VoterZones, after.Policy.VoterZones; !slices.Equal(old, now) {
		if why != whyAsked && len(old) > 0 {
			w.fail("voter-zones changes from %v to %v at index %d (%s), though nobody asked for it", old, now, at, why)
		} else if isMoving(before) {
			w.saw(moveReversed)
		}
		return
	}
	if isMoving(before) && before.Policy.Paused == "" && after.Policy.Paused != "" {
		w.saw(movePaused)
	}
	moved := votersOutside(after) < votersOutside(before) && len(after.Voters()) == len(before.Voters()) && why == whyRoster
	for _, m := range before.Members {
		now, stays := after.Member(m.ID)
		if moved && m.IsWitness() && now.Role != m.Role {
			w.saw(witnessMoved)
		}
		replaced := slices.ContainsFunc(before.Members, func(o cluster.Member) bool { return o.Replaces == m.ID })
		switch {
		case before.Policy.VotesIn(m.Zone):
		case m.Role != cluster.Voter && now.Role == cluster.Voter && votersOutside(after) > votersOutside(before):
			w.fail("%s in %s is promoted at index %d (%s), outside voter-zones", m.Name, m.Zone, at, why)
		case !stays && why == whyRoster && !replaced:
			w.fail("%s in %s is removed for its silence at index %d, outside voter-zones", m.Name, m.Zone, at)
		}
	}
	if moved {
		w.saw(voteMoved)
		if votersOutside(after) == 0 {
			w.saw(moveCompleted)
		}
		w.after(w.jitter(4*w.plan.linkDelay), "interruption", w.interruptMove)
	}
}

// addForMove simulates an operator who adds a machine because the voters are moving to a region with too few members.
func (w *World) addForMove(m *replicated.Membership) {
	p := m.Policy.Or(w.plan.policy)
	data := m.Clone()
	data.Members = slices.DeleteFunc(data.Members, func(x cluster.Member) bool { return x.IsWitness() })
	tooFew := eligible(m) < cmp.Or(p.Floor, p.TargetVoters, regionSize)|1 || eligible(&data) < p.MinCopies
	if votersOutside(m) > 0 && tooFew {
		n := w.add(formation.JoinOnly, w.hosts())
		n.zone, n.role = p.VoterZones[len(w.nodes)%len(p.VoterZones)], cluster.DataNode
		w.logf("operator: %s is to join in %s", n.host, n.zone)
		w.saw(regionRefilled)
	}
}

// cutOffStandby partitions a healthy cluster's two regions for longer than a silent member normally stays in the
// cluster. It checks that the term and the log don't change.
func (w *World) cutOffStandby() {
	w.ops.set(w.leader(), map[string]string{"dead-after": "2s", "remove-after": "3s"})
	w.await(settleTime, w.settled)
	at, term := w.checker.committed(), w.checker.term
	w.cutRegions()
	w.runUntil(w.now + 6*second)
	if at != w.checker.committed() || term != w.checker.term {
		w.fail("the cluster has left index %d or term %d while only its standby was away\n%s", at, term, w)
	}
	w.saw(standbyOutlived)
	w.net.reconnect()
	w.await(settleTime, w.settled)
}
