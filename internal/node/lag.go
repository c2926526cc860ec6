package node

import (
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
)

// saveLagInterval is how often a learner saves the time up to which it has all writes.
const saveLagInterval = 5 * time.Second

// lag passes the results of [replica.Replica.MeasureLag] from the event loop to other goroutines.
type lag struct {
	start   time.Time // the times in members count from here
	members atomic.Pointer[replica.Completeness]
}

func (l *lag) publish(c *replica.Completeness) {
	if c != l.members.Load() {
		l.members.Store(c)
	}
}

func (l *lag) of(id cluster.NodeID) (c replica.Complete, ok bool) {
	if all := l.members.Load(); all != nil {
		c, ok = (*all)[id]
	}
	return c, ok
}

// addTo fills in the members' replication lags in s. They are computed at the time of the call, so that they grow even
// while the event loop is blocked.
func (l *lag) addTo(s *cluster.Status) {
	if len(s.Policy.VoterZones) == 0 {
		return
	}
	for i := range s.Members {
		m := &s.Members[i]
		if c, ok := l.of(m.ID); ok || m.ID == s.Self.ID && m.NodeRole.StoresData() {
			m.Lag = &cluster.Lag{Seconds: float64((time.Since(l.start) - c.AsOf).Milliseconds()) / 1000, Unknown: c.Index == 0}
		}
	}
	s.Zones = replicated.Zones(s.Members)
}

// lagRecord converts c, which says how current this node's log is, to a LagRecord with a wall-clock time.
func (n *Node) lagRecord(c replica.Complete) member.LagRecord {
	return member.LagRecord{
		Self:       n.cfg.Self.NodeID,
		Generation: n.live.View().Status.Generation,
		Index:      c.Index,
		AsOf:       n.cfg.Clock.Now().Add(c.AsOf - time.Since(n.lag.start)).UTC().Truncate(time.Millisecond),
	}
}

// keepLagSaved persists the latest time at which this node is known to have had all writes. A learner saves it
// periodically. A voter saves it only at shutdown, because the extra syncs would delay commits.
func (n *Node) keepLagSaved() {
	var saved replica.Complete
	for ended := false; !ended; {
		ended = wait.Sleep(n.ctx, saveLagInterval) != nil
		c, _ := n.lag.of(n.cfg.Self.NodeID)
		due := c.Index != 0 && c != saved && (ended || n.live.View().Status.Self.Role == cluster.Learner)
		if due && n.cfg.Dir.SaveLag(n.lagRecord(c)) == nil { // after an error, the previous record is still true
			saved = c
		}
	}
}
