package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Problem is a reason, with the members that report it.
type Problem struct {
	event.Reason
	ReportedBy []string `json:"reported_by,omitempty"` // names, sorted; empty if no single member reports it
}

// String returns the problem in one line, without its severity.
func (p Problem) String() string {
	if len(p.ReportedBy) == 0 {
		return p.Text
	}
	return p.Text + " (reported by " + diagnose.List(p.ReportedBy) + ")"
}

// Verdict is the result of a check.
type Verdict struct {
	OK       bool      `json:"ok"`
	Member   string    `json:"member,omitempty"` // the name of the member that would be stopped
	Problems []Problem `json:"problems"`         // the most severe first; not all of them prevent OK
}

// Unchecked returns the verdict of a check that has failed with err.
func Unchecked(err error) Verdict {
	return Verdict{Problems: []Problem{{Reason: diagnose.NotChecked(errors.New(strings.ReplaceAll(err.Error(), "\n", "; ")))}}}
}

// unfinished lists the codes that aren't critical, but show that a member is still missing or awaits its role.
var unfinished = []string{
	reasoncode.Announced, reasoncode.WitnessNotJoined, reasoncode.JoinsWait, reasoncode.ChangePending, reasoncode.Stopping,
}

// Whole reports whether the cluster has a leader, all members respond, have caught up and have their roles, and no
// reason is critical.
func (s *Sample) Whole() Verdict {
	prevents := func(r event.Reason) bool { return r.Severity == event.Critical || slices.Contains(unfinished, r.Code) }
	all := s.reports()
	v := Verdict{OK: !slices.ContainsFunc(all, func(r report) bool { return prevents(r.Reason) })}
	v.Problems = s.merge(slices.DeleteFunc(all, func(r report) bool { return r.Severity == event.Info && !prevents(r.Reason) }))
	if v.OK && len(s.plan.Changes) > 0 { // all members respond, so the leader is about to make this change
		v.OK, v.Problems = false, append(v.Problems, Problem{Reason: diagnose.ChangePlanned(s.plan.Changes[0].Text)})
	}
	return v
}

// everyone is the value of report.from for a reason that follows from the reports of several members.
const everyone = ^cluster.NodeID(0)

// report is a reason and the member that reports it. from is 0 if this package has found the problem itself.
type report struct {
	event.Reason
	from cluster.NodeID
}

// reports returns the reasons of all members, followed by the findings of the check. The leader comes first, because
// its reasons say most about other members.
func (s *Sample) reports() (all []report) {
	add := func(from cluster.NodeID, reasons ...event.Reason) {
		for _, r := range reasons {
			all = append(all, report{r, from})
		}
	}
	survey := cmp.Or(s.why.Survey, &event.Survey{})
	surveyed := append([]event.MemberReport{{ID: s.why.ID, Reasons: s.why.Reasons}}, survey.Members...)
	add(s.Cluster.Leader, s.why.LeaderReasons...)
	for _, m := range surveyed {
		add(m.ID, m.Reasons...)
	}
	for _, m := range s.Cluster.Members {
		add(m.ID, m.Reasons...) // unlike a survey, these include the reasons of the server's services
	}
	add(everyone, survey.Reasons...)

	for _, m := range s.Cluster.Members {
		if r := s.whyUnfit(m); r.Code != "" {
			add(0, diagnose.About(m.ID, m.PeerAddr, r))
		}
	}
	// A member reports a broken connection only after some seconds, but an election would need the connection at once. So
	// check the members' Contacts. A contact covers both directions, so either of the two members may list it.
	noContacts := s.member(s.why.ID).Reasons == nil // the survey is from release 0.6.0, which lists none
	inContact := func(a, b cluster.NodeID) bool {
		return noContacts || slices.ContainsFunc(survey.Members, func(m event.MemberReport) bool {
			return m.ID == a && slices.Contains(m.Contacts, b) || m.ID == b && slices.Contains(m.Contacts, a)
		})
	}
	for _, m := range survey.Members {
		for _, peer := range s.Cluster.Members {
			voters := s.member(m.ID).Role == cluster.Voter && peer.Role == cluster.Voter
			if voters && m.Err == "" && peer.Err == "" && peer.ID != m.ID && !inContact(m.ID, peer.ID) {
				add(m.ID, diagnose.About(peer.ID, peer.PeerAddr, diagnose.NotConnected(peer.Name)))
			}
		}
	}
	if s.Cluster.Joint {
		add(0, diagnose.ChangePending())
	}
	if r := s.whyUndecided(); r.Code != "" {
		add(0, r)
	}
	return all
}

// whyUndecided returns why the sample can't show the state of the cluster, or the zero Reason.
func (s *Sample) whyUndecided() event.Reason {
	switch _, leads := s.leader(); {
	case s.Cluster.ClusterID.IsZero():
		return diagnose.NotChecked(errors.New("the node at the endpoint is in no cluster"))
	case !leads:
		return diagnose.NoLeaderResponds()
	case s.err != nil:
		return diagnose.NotChecked(s.err)
	}
	return event.Reason{}
}

// whyUnfit returns why m doesn't respond or has not caught up, or the zero Reason.
func (s *Sample) whyUnfit(m admin.MemberLine) event.Reason {
	silence := m.Err
	_, leads := s.leader()
	for _, surveyed := range cmp.Or(s.why.Survey, &event.Survey{}).Members {
		if surveyed.ID == m.ID {
			silence = cmp.Or(silence, surveyed.Err)
		}
	}
	switch {
	case silence != "":
		return diagnose.MemberSilent(m.Name, silence)
	case s.isBehind(m):
		return diagnose.MemberBehind(m.Name, fmt.Sprintf("has applied the log up to index %d of %d", m.Applied, s.committed))
	case m.DiskStalled > 0 || m.ApplyStalled > 0:
		return diagnose.MemberBehind(m.Name, "has been unable to write for "+units.Span(max(m.DiskStalled, m.ApplyStalled)))
	case leads && (m.Inactive > 0 || m.Term != s.Cluster.Term):
		return diagnose.MemberBehind(m.Name, "does not follow the leader")
	case s.Cluster.Degraded.Lacks(m.ID):
		return diagnose.MemberBehind(m.Name, "lacks the latest writes")
	}
	return event.Reason{}
}

// merge combines the reports of the same problem, and returns the problems with the most severe first.
func (s *Sample) merge(reports []report) []Problem {
	problems, index := []Problem{}, map[event.Reason]int{}
	for _, r := range reports {
		key := event.Reason{Code: r.Code, Peer: r.Peer, Addr: r.Addr}
		switch {
		case r.Severity == event.Critical && s.member(r.Peer).Err != "" && !slices.Contains(slices.Concat(dataInDoubt, clusterWide), r.Code):
			key = event.Reason{Peer: r.Peer} // each member notices in its own way that another one is down
		case r.Code == reasoncode.NoLeader || r.Code == reasoncode.NoQuorumReachable || r.Code == reasoncode.LeaderSilent:
			key.Code = reasoncode.NoLeader // each member describes the election as it sees it
		case r.Peer == 0:
			key.Text = cmdline.WithoutDurations(r.Text)
		}
		i, seen := index[key]
		if !seen {
			i, index[key], problems = len(problems), len(problems), append(problems, Problem{Reason: r.Reason})
		}
		p := &problems[i]
		if name := s.member(r.from).Name; name != "" && r.Code == p.Code && !slices.Contains(p.ReportedBy, name) {
			p.ReportedBy = append(p.ReportedBy, name)
			slices.Sort(p.ReportedBy)
		}
	}
	order := []event.Severity{event.Critical, event.Warning, event.Info}
	slices.SortStableFunc(problems, func(a, b Problem) int { return slices.Index(order, a.Severity) - slices.Index(order, b.Severity) })
	return problems
}
