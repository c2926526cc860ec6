package replica

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
)

// endRound reports whether a catch-up round has ended, and begins the next one. In a
// round the peer receives the entries that were in the log when the round began (Raft
// thesis, section 4.2.1).
func (p *peer) endRound(tick uint64, electionTicks int, match, last uint64) bool {
	switch {
	case p.round == 0:
		p.round, p.began = last, tick
	case match >= p.round:
		// The peer has caught up if this round of replication took less than an election timeout. It then lacks only
		// the entries written during that time, so as a voter it would not hold up commits for long.
		p.caughtUp = tick-p.began < uint64(electionTicks)
		p.round, p.began = last, tick
		return true
	case tick-p.began >= uint64(electionTicks):
		// This round of replication has already taken an election timeout, so mark the peer as lagging now. If the peer
		// has stopped storing entries, the round never ends, and the peer would otherwise stay eligible for promotion.
		p.caughtUp = false
	}
	return false
}

// fillVacancy promotes a learner the moment it catches up, if it is due to vote or was added as a voter. Waiting for
// the next tick would be risky, because an operator who sees the learner serving clients may stop another member.
func (r *Replica) fillVacancy(id cluster.NodeID) {
	p := r.peers.known[id]
	if r.termStart == 0 || p == nil || p.caughtUp {
		return
	}
	m, _ := r.membership.Member(id)
	requested := m.Role == cluster.Learner && (m.Wanted == cluster.Voter || r.cfg.Policy.AllVote)
	if !requested && !slices.Contains(r.planner.dueToVote(), id) {
		return
	}
	match, last := r.peers.progress()[id].Match, r.witnesses.expected(id)
	p.endRound(r.tick, r.cfg.ElectionTicks, match, last)
	if p.caughtUp = p.caughtUp || match >= last; p.caughtUp {
		r.plan()
	}
}

// dueToVote returns the learners that are promoted as soon as they have caught up.
func (pl *planner) dueToVote() []cluster.NodeID {
	if len(pl.conf.GetLearners()) == 0 {
		return nil
	}
	return membership.DueToVote(&pl.membership, pl.policy())
}

// catchUp records how well a member has kept up with the log in this leader's term. Unlike the member's [peer] value,
// it is not reset when the member reconnects.
type catchUp struct {
	match    uint64 // highest acknowledged index at the last tick
	advanced uint64 // last tick at which the member stored an entry, or lacked none

	acceptsUnlisted bool // as of its last heartbeat response
	slowDisk        bool // see hasSlowDisk

	nextHeartbeat, nextProbe uint64 // ticks; see repeatsHeartbeat and repeatsProbe

	// The remaining fields are used only to explain a wait in `muster why`.
	rounds       int       // finished catch-up rounds
	disconnects  int       // how often it stopped responding
	disconnected uint64    // tick of the last time
	samples      [8]sample // ring buffer, one sample every sampleTicks
	taken        int       // number of samples taken since it last stopped responding
}

func (c *catchUp) noteProgress(tick, match, last uint64) {
	if c.advanced == 0 || match != c.match || match >= last {
		c.match, c.advanced = match, tick
	}
}

// stuckTicks returns for how many ticks a lagging member's match index has not advanced, or 0 if the delay is still
// normal. Such a member may respond to every heartbeat, as when only large messages or snapshots are lost.
func (ps *peers) stuckTicks(id cluster.NodeID, match uint64) int {
	c := ps.catchUps[id]
	if c == nil || c.advanced == 0 || match != c.match || ps.tick-c.advanced < ackLimits*ps.stallTicks {
		return 0
	}
	return int(ps.tick - c.advanced)
}

// sample holds a member's match index and the leader's last log index at one tick.
type sample struct {
	tick, match, last uint64
}

const sampleTicks = 5

func (c *catchUp) addSample(s sample) {
	if c.taken > 0 && s.tick-c.samples[(c.taken-1)%len(c.samples)].tick < sampleTicks {
		return
	}
	c.samples[c.taken%len(c.samples)] = s
	c.taken++
}

// rates returns the member's recent replication rate and the log's growth rate, both in entries per tick. It returns
// false if there aren't enough samples.
func (c *catchUp) rates(now sample) (stored, written float64, ok bool) {
	if c.taken == 0 {
		return 0, 0, false
	}
	old := c.samples[max(0, c.taken-len(c.samples))%len(c.samples)]
	if now.tick-old.tick < sampleTicks || now.match < old.match {
		return 0, 0, false
	}
	ticks := float64(now.tick - old.tick)
	return float64(now.match-old.match) / ticks, float64(now.last-old.last) / ticks, true
}

func (ps *peers) catchUpOf(id cluster.NodeID) *catchUp {
	c := ps.catchUps[id]
	if c == nil {
		c = &catchUp{}
		ps.catchUps[id] = c
	}
	return c
}

// addDetails returns a copy of the planner's reasons with details added: each lagging member's progress, and how often
// each unstable member has stopped responding.
func (ps *peers) addDetails(why membership.Why) []event.Reason {
	out := slices.Clone(why)
	var progress map[cluster.NodeID]tracker.Progress // read only if needed
	for i := range out {
		c := ps.catchUps[out[i].Peer]
		if c == nil {
			continue
		}
		switch out[i].Code {
		case reasoncode.CatchingUp:
			if progress == nil {
				progress = ps.progress()
			}
			out[i].Text += ps.describeCatchUp(progress[out[i].Peer].Match, c)
		case reasoncode.NotStable, reasoncode.NotActive:
			if c.disconnects > 0 {
				out[i].Text += fmt.Sprintf("; it has stopped responding %s in this term, last %s ago",
					times(c.disconnects), units.Span(ps.millis(ps.tick-c.disconnected)))
			}
		}
	}
	return out
}

func (ps *peers) describeCatchUp(match uint64, c *catchUp) string {
	now := sample{ps.tick, match, ps.last}
	left := now.last - min(now.match, now.last)
	text := fmt.Sprintf("; %s done", units.Count(c.rounds, "catch-up round"))
	if size := ps.entryBytes(); size > 0 && left > 0 {
		text += fmt.Sprintf(", about %s left", units.Bytes(int64(left)*size))
	}
	stored, written, ok := c.rates(now)
	perSecond := float64(time.Second) / float64(ps.cfg.Tick)
	switch {
	case !ok || left == 0:
	case stored <= written:
		text += fmt.Sprintf("; it stores %.0f entries per second while %.0f are written, so it doesn't catch up",
			stored*perSecond, written*perSecond)
	default:
		text += fmt.Sprintf("; at %.0f entries per second it will catch up in about %s",
			stored*perSecond, units.Span(ps.millis(1+uint64(float64(left)/(stored-written)))))
	}
	return text
}

// entryBytes returns the average size of an entry in the log, or 0 if it is unknown.
func (ps *peers) entryBytes() int64 {
	log, ok := ps.storage.log.(interface{ Size() int64 })
	entries := ps.storage.log.LastIndex() + 1 - ps.storage.log.FirstIndex()
	if !ok || entries == 0 {
		return 0
	}
	return max(1, log.Size()/int64(entries))
}

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}
