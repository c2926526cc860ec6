package metrics

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
)

// diskTimeout is how long a scrape waits for the file system. The other metrics must be served while the
// disk is stalled.
const diskTimeout = time.Second

type collector struct {
	recorder  *Recorder
	node      Node
	measuring wait.Shared[diskSpace]
}

type diskSpace struct {
	free, total int64
	err         error
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, m := range c.recorder.all {
		m.Describe(out)
	}
	for _, desc := range described {
		out <- desc
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	for _, m := range c.recorder.all {
		m.Collect(out)
	}
	st := *c.node.Status()
	if st.State == "stopped" { // the status still names the last leader
		st.Leader = 0
	}
	s := scrape{out, &st}
	s.addStatus()
	s.addMembers()
	s.addLags()
	s.addTraffic(c.node.Traffic())
	s.addReasons(c.node.Why())
	found, repaired := c.node.Repairs()
	s.add(damageFound, float64(found))
	s.add(damageRepaired, float64(repaired))
	d, ok := c.measuring.Do(diskTimeout, func() (d diskSpace) {
		d.free, d.total, d.err = c.node.DiskSpace()
		return d
	})
	if ok && d.err == nil {
		s.add(diskFree, float64(d.free))
		s.add(diskSize, float64(d.total))
	}
}

// scrape is one call of Collect.
type scrape struct {
	out chan<- prometheus.Metric
	st  *cluster.Status
}

func (s scrape) add(m metric, value float64, labels ...string) {
	for i := range labels {
		labels[i] = strings.ToValidUTF8(labels[i], "\uFFFD") // a member may have any name
	}
	s.out <- prometheus.MustNewConstMetric(m.desc, m.kind, value, labels...)
}

func (s scrape) leads() bool { return s.st.Leader != 0 && s.st.Leader == s.st.Self.ID }

func (s scrape) addStatus() {
	st := s.st
	s.add(version, 1, muster.Version)
	s.add(serverID, 1, strconv.FormatUint(uint64(st.Self.KnownAs()), 16))
	s.add(memberInfo, 1, st.Self.ID.String(), st.Self.Name)
	if !st.ClusterID.IsZero() {
		s.add(clusterInfo, 1, st.ClusterID.String())
	}
	s.add(isMember, flag(!st.ClusterID.IsZero()))
	s.add(hasLeader, flag(st.Leader != 0))
	s.add(isLeader, flag(s.leads()))
	s.add(isLearner, flag(st.Self.Role == cluster.Learner))
	s.add(isWitness, flag(st.Self.IsWitness()))
	s.add(appVersion, float64(st.Features.AppVersion()))
	s.add(term, float64(st.Term))
	s.add(committed, float64(st.Committed))
	s.add(applied, float64(st.Applied))
	s.add(pending, float64(st.Pending))
	s.add(firstIndex, float64(st.First))
	s.add(lastIndex, float64(st.Last))
	s.add(logBytes, float64(st.LogBytes))
	self, _ := st.Member(st.Self.ID)
	s.add(diskStalled, float64(self.DiskStalled)/1000)
	s.add(applyStalled, float64(self.ApplyStalled)/1000)
}

func (s scrape) addMembers() {
	st := s.st
	voting, active, connected := 0, 0, 0
	for _, m := range st.Members {
		if m.Role == cluster.Voter {
			voting++
			if m.Active || m.ID == st.Self.ID {
				active++
			}
		}
		if m.ID == st.Self.ID {
			continue
		}
		if m.Connected {
			connected++
		}
		id := m.ID.String()
		s.add(peerConnected, flag(m.Connected), id, m.Name)
		if s.leads() {
			s.add(peerActive, flag(m.Active), id, m.Name)
			if m.NodeRole.StoresData() { // a member without data gets the entries late on purpose
				s.add(peerLag, float64(st.Committed-min(m.Match, st.Committed)), id, m.Name)
			}
			s.add(peerMatch, float64(m.Match), id, m.Name)
			s.add(peerDiskStalled, float64(m.DiskStalled)/1000, id, m.Name)
		}
	}
	s.add(members, float64(len(st.Members)))
	s.add(voters, float64(voting))
	if s.leads() {
		s.add(votersActive, float64(active))
	}
	s.add(peersConnected, float64(connected))
	s.add(joint, flag(st.Joint))
}

func (s scrape) addLags() {
	seconds := func(l cluster.Lag) float64 {
		if l.Unknown {
			return math.Inf(1) // so that a change of leader doesn't end an alert
		}
		return l.Seconds
	}
	for _, m := range s.st.Members {
		if m.Lag != nil {
			s.add(memberLag, seconds(*m.Lag), m.ID.String(), m.Name, m.Zone)
		}
	}
	for _, z := range s.st.Zones {
		s.add(zoneLag, seconds(z.Lag), z.Zone)
	}
}

func (s scrape) addTraffic(traffic []cluster.Traffic) {
	local := memberLabel(s.st, s.st.Self.ID)
	for _, m := range s.st.Members { // as in etcd, this member counts too
		s.add(knownPeers, 1, local, memberLabel(s.st, m.ID))
		s.add(otherRegion, flag(replicated.InOtherRegion(s.st, m.Zone)), memberLabel(s.st, m.ID))
	}
	for _, t := range traffic {
		id := memberLabel(s.st, t.ID)
		s.add(activePeers, flag(t.Connected), local, id)
		s.add(sentBytes, float64(t.Sent), id)
		s.add(receivedBytes, float64(t.Received), id)
		s.add(dropped, float64(t.Dropped), id)
	}
}

func (s scrape) addReasons(reasons []event.Reason) {
	counts, conflicting := map[string]int{}, false
	for _, r := range reasons {
		counts[r.Code]++
		conflicting = conflicting || strings.HasPrefix(r.Code, "conflict_")
	}
	for code, n := range counts {
		s.add(why, float64(n), code)
	}
	s.add(conflict, flag(conflicting))
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
