// Package health decides whether a cluster is whole, and whether a member may be stopped.
//
// It runs in the client, and needs only the routes that release 0.6.0 serves. So it works during an upgrade, and with
// programs that embed the library.
package health

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
)

const (
	// catchUpTime is how long a member may take to apply the entries that were committed when the sample began.
	catchUpTime = time.Second
	// catchUpPoll is the pause between two requests for the status during that time.
	catchUpPoll = 100 * time.Millisecond
)

// Sample holds the current status and reasons of a cluster's members. Each member is asked, so a sample shows a failure
// before the leader notices it.
type Sample struct {
	Cluster admin.ClusterStatus

	own       cluster.Status // of the member at the endpoint
	why       admin.WhyAnswer
	plan      event.Forecast
	committed uint64 // the highest commit index when the sample began
	err       error  // the error from reading the field own, why or plan
}

// Take asks the member at the endpoint for a sample. Each request ends after --timeout. It returns an error only if
// there is no status; any other failure is one of the sample's problems.
func Take(ctx context.Context, c *client.Client) (*Sample, error) {
	s, member := new(Sample), c.Reader()
	var err, ownErr, whyErr, planErr error
	var requests sync.WaitGroup
	requests.Go(func() { s.own, ownErr = c.WithTimeout(ctx, member.Status) })
	requests.Go(func() { s.why, whyErr = c.WithTimeout(ctx, member.Why) })
	requests.Go(func() {
		s.plan, planErr = c.WithTimeout(ctx, func(ctx context.Context) (event.Forecast, error) { return member.Plan(ctx, "") })
	})
	s.Cluster, err = c.WithTimeout(ctx, member.ClusterStatus)
	requests.Wait()

	// A member applies an entry a little after the leader commits it. Under load it never reaches the leader's current
	// commit index, so wait only until it reaches the commit index of this first response.
	for _, m := range s.Cluster.Members {
		s.committed = max(s.committed, m.Committed)
	}
	for end := time.Now().Add(catchUpTime); err == nil && slices.ContainsFunc(s.Cluster.Members, s.isBehind) && time.Now().Before(end); {
		if err = wait.Sleep(ctx, catchUpPoll); err == nil {
			s.Cluster, err = c.WithTimeout(ctx, member.ClusterStatus)
		}
	}
	if err != nil {
		return nil, err
	}
	leader, leads := s.leader()
	if !leads {
		planErr = nil // the plan needs a leader, whose absence is reported anyway
	} else if !s.own.Self.NodeRole.StoresData() && leader.Reasons == nil {
		// A witness knows no alarms, and members of release 0.6.0 tell them only to their own clients.
		s.why, whyErr = c.WithTimeout(ctx, c.Only(leader.ClientAddr).Why)
	}
	s.err = cmp.Or(ownErr, whyErr, planErr)
	return s, nil
}

// leader returns the leader, if it has responded and says that it leads. Only a leader reports Match.
func (s *Sample) leader() (admin.MemberLine, bool) {
	for _, m := range s.Cluster.Members {
		if m.Leader && m.Err == "" && m.Match > 0 {
			return m, true
		}
	}
	return admin.MemberLine{}, false
}

// isBehind reports whether m responds, and has not applied what was committed when the sample began. A witness is never
// behind: it has no data, and the leader updates it in batches.
func (s *Sample) isBehind(m admin.MemberLine) bool {
	return m.Err == "" && m.NodeRole.StoresData() && m.Applied < s.committed
}

// member returns the member with the given ID, or the zero value.
func (s *Sample) member(id cluster.NodeID) admin.MemberLine {
	if i := slices.IndexFunc(s.Cluster.Members, func(m admin.MemberLine) bool { return m.ID == id }); i >= 0 {
		return s.Cluster.Members[i]
	}
	return admin.MemberLine{}
}
