// Package recovery lets `muster recover quorum` inspect a running member, and re-form the cluster from it.
package recovery

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/salvage"
	"github.com/musterhq/muster/server/internal/service"
)

// Path is the route of both requests.
const Path = "/v1/recover"

// meetTime is how long a member may need after its start to connect to the other members.
const meetTime = 2 * time.Second

// Quorum says what a running member knows about the quorum of its cluster.
type Quorum string

// These are the values of [Quorum].
const (
	Leader   Quorum = "leader"   // a quorum has just confirmed a leader
	Electing Quorum = "electing" // the member is connected to a quorum of the voters
	Blocked  Quorum = "blocked"  // no leader is elected, because writes may be missing, or the cluster is a duplicate
	Missing  Quorum = "missing"  // too few voters respond
)

// Survivor is what a member has. The fields that follow Inspection are set only if the member runs.
type Survivor struct {
	muster.Inspection
	Quorum   Quorum `json:"quorum,omitempty"`
	PeerAddr string `json:"peer_addr,omitempty"`
	Revision int64  `json:"revision,omitempty"`
	Backups  bool   `json:"backups,omitempty"` // the cluster takes backups
	// MustStop is set if the member waits for a repair, and its store may lack the latest users. It can't check the
	// permission of a [Request] then.
	MustStop bool `json:"must_stop,omitempty"`
}

// Request asks a member to re-form the cluster from its own log.
type Request struct {
	// ID and Generation are those of the member when it was compared. They keep a request that is repeated, or that
	// reaches another member, from having an effect.
	ID         cluster.NodeID `json:"id"`
	Generation uint64         `json:"generation"`

	BumpRevision int64            `json:"bump_revision"`
	Survivors    []cluster.Member `json:"survivors"`             // see muster.RecoverOptions
	VoterZones   []string         `json:"voter_zones,omitempty"` // likewise
}

// Node has the methods of *muster.Node that this service needs besides [service.Node].
type Node interface {
	Inspect(ctx context.Context) (muster.Inspection, error)
	Status() *cluster.Status // with the witnesses
	Why() []event.Reason
}

// Service returns the service. stopThen must stop the node without waiting, and call its argument when the data
// directory is closed. The result of that call is the error with which the server ends.
func Service(m *service.Member, node Node, stopThen func(func() error)) service.Service {
	started := time.Now()
	return service.Service{Routes: map[string]admin.Func{
		"GET /v1/recover": func(ctx context.Context, _ *http.Request) (any, error) { return describe(ctx, m, node) },
		"POST /v1/recover": func(ctx context.Context, r *http.Request) (any, error) {
			var req Request
			if err := admin.ReadJSON(r, &req); err != nil {
				return nil, err
			}
			command, err := kv.EncodeBump(req.BumpRevision)
			if err != nil {
				return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
			}
			// A member that has just started is not connected to the others yet. It must not conclude that the quorum is
			// lost, nor trust a caller whose credentials were revoked while it was down.
			if err := wait.Sleep(ctx, meetTime-time.Since(started)); err != nil {
				return nil, fmt.Errorf("%w: this member has just started; try again", muster.ErrRefused)
			}
			s, err := describe(ctx, m, node)
			if err != nil {
				return nil, err
			}
			if cause := s.refusal(&req); cause != "" {
				return nil, fmt.Errorf("%w: the cluster is not re-formed from %s: %s", muster.ErrRefused, s.Name, cause)
			}
			opt := muster.RecoverOptions{Command: command, Survivors: req.Survivors, VoterZones: req.VoterZones, Revision: s.Revision}
			if _, err := s.VoterZonesAfter(opt); err != nil {
				return nil, err
			}
			stopThen(func() error { return reform(s.Dir, opt) })
			return admin.Done{Done: s.Name + " restarts, and re-forms the cluster"}, nil
		},
	}}
}

func describe(ctx context.Context, m *service.Member, node Node) (s Survivor, err error) {
	s.Quorum = quorum(ctx, m, node)
	if s.Inspection, err = node.Inspect(ctx); err != nil {
		return s, err
	}
	if s.Quorum == Electing && s.MissedGenerations > 0 {
		s.Quorum = Missing
	}
	st := node.Status()
	s.PeerAddr, s.Backups = st.Self.PeerAddr, m.Store.Journal().State().On
	s.Revision, _ = m.Store.Revision()
	s.MustStop = st.ClusterID.IsZero() && m.Store.Applied() < s.LastIndex
	return s, nil
}

func quorum(ctx context.Context, m *service.Member, node Node) Quorum {
	// A member still reports a leader for some time after the quorum was lost. Only a read shows that it has one.
	if node.Status().Leader != 0 {
		ctx, cancel := context.WithTimeout(ctx, min(m.ElectionTimeout, 2*time.Second))
		defer cancel()
		if _, err := m.Node.ReadIndex(ctx); err == nil {
			return Leader
		}
	}
	blocking := []string{event.CodeWitnessAhead, event.CodeLogInDoubt, event.CodeConflictLogsDiffer, event.CodeConflictFoundedAgain}
	if slices.ContainsFunc(node.Why(), func(r event.Reason) bool { return slices.Contains(blocking, r.Code) }) {
		return Blocked
	}
	st, majority := node.Status(), 0
	for _, v := range st.Members {
		if v.Role == cluster.Voter && v.Connected {
			majority++
		} else if v.Role == cluster.Voter {
			majority--
		}
	}
	// A joint configuration also needs a quorum of the former voters, which the status doesn't list.
	if majority > 0 && (!st.Joint || m.Node.Glance().Leaderless < 10*m.ElectionTimeout) {
		return Electing
	}
	return Missing
}

// refusal returns why the member doesn't carry out the request, or "".
func (s *Survivor) refusal(req *Request) string {
	switch {
	case s.ID != req.ID || s.Generation != req.Generation:
		return "the request is for another member or generation"
	case s.Quorum == Leader:
		return "it has a leader and a quorum"
	case s.MustStop:
		return "it can't check permissions until it is repaired"
	}
	return s.Unfit
}

// reform re-forms the cluster from the stopped member. Its result is always a [muster.ErrNeedsRepair], so that the
// member is started again.
func reform(dir string, opt muster.RecoverOptions) error {
	_, err := salvage.Recover(context.Background(), dir, opt, nil)
	if err != nil {
		return fmt.Errorf("the cluster could not be re-formed from this member: %w; %w", err, muster.ErrNeedsRepair)
	}
	return fmt.Errorf("an operator has re-formed the cluster from this member; %w", muster.ErrNeedsRepair)
}
