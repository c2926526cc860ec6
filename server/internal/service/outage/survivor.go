package outage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service"
)

// SurvivorPath is the HTTP path for inspecting a member, and for recovering the cluster from it.
const SurvivorPath = "/v1/recover"

// meetTime is how long a member may need after its start to connect to the other members.
const meetTime = 2 * time.Second

// HoldTime is how long a surviving member refuses competing recoveries after it has agreed to one.
const HoldTime = 30 * time.Second

// Quorum says what a running member knows about the quorum of its cluster.
type Quorum string

// These are the values of [Quorum].
const (
	Leader   Quorum = "leader"   // a quorum has just confirmed a leader
	Electing Quorum = "electing" // a quorum of the voters has just responded to the member
	Blocked  Quorum = "blocked"  // no leader is elected, because writes may be missing, or the cluster is a duplicate
	Missing  Quorum = "missing"  // too few voters respond
)

// Survivor describes a member that is left after the loss of the quorum. The fields after Inspection are set only if
// the member is running.
type Survivor struct {
	muster.Inspection
	Quorum   Quorum `json:"quorum,omitempty"`
	PeerAddr string `json:"peer_addr,omitempty"`
	Revision int64  `json:"revision,omitempty"`
	Backups  bool   `json:"backups,omitempty"` // the cluster takes backups
	// MustStop is set if the member must be stopped before its data can be used to recover the cluster. Such a member
	// is awaiting repair and may have an outdated user list, so it can't authorize a [RecoveryRequest].
	MustStop bool `json:"must_stop,omitempty"`
	// Connected lists the members that have a connection to or from this member, even if they joined after its log ends.
	Connected []cluster.NodeID `json:"connected,omitzero"`
}

// RecoveryRequest asks a member to re-form the cluster from its own log.
type RecoveryRequest struct {
	// ID and Generation are the receiver's expected node ID and recovery count, from an earlier inspection. The request
	// takes effect only if both still match, so a duplicate or misdirected request is harmless.
	ID         cluster.NodeID `json:"id"`
	Generation uint64         `json:"generation"`

	BumpRevision int64            `json:"bump_revision"`
	Survivors    []cluster.Member `json:"survivors"`             // see muster.RecoverOptions
	VoterZones   []string         `json:"voter_zones,omitempty"` // likewise

	// Chosen, if set, names the member that the cluster will be recovered from, and the request only announces that
	// choice. For [HoldTime], the receiver then refuses recovery from any other member. The choice doesn't survive a
	// restart, so Epoch must match the receiver's epoch, which changes on each restart.
	Chosen string `json:"chosen,omitempty"`
	Epoch  uint64 `json:"epoch,omitempty"`
}

// choice records the member from which the cluster is about to be recovered. It keeps two concurrent recoveries that
// reach the same surviving member from creating two clusters.
type choice struct {
	mu         sync.Mutex
	name       string
	generation uint64
	until      time.Time
	begun      bool // this member is the chosen one, and is stopping
}

// accept records that the cluster will be recovered from the named member. It fails if another recovery is under way.
func (c *choice) accept(name string, generation uint64, begin bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if left := time.Until(c.until); left > 0 && generation == c.generation && (name != c.name || c.begun) {
		return fmt.Errorf("%w: another command is re-forming the cluster from %s; start %[2]s if it is stopped, "+
			"or try again in %v if it is lost", muster.ErrRefused, c.name, left.Truncate(time.Second)+time.Second)
	}
	c.name, c.generation, c.until, c.begun = name, generation, time.Now().Add(HoldTime), begin
	return nil
}

// SurvivorService returns the service behind `muster recover quorum`. stopThen must begin to stop the node without blocking,
// and call its argument once the data directory is closed. The server exits with the error of that call.
//
// If a request has the query "member=ID", the service forwards it to that member. The command needs that for a member
// whose client port it can't reach, such as one that listens only on the loopback interface of another machine.
func SurvivorService(m *service.Member, node service.Node, stopThen func(func() error)) service.Service {
	v := &survivorService{m: m, node: node, stopThen: stopThen, started: time.Now()}
	return service.Service{
		Routes:   map[string]adminapi.Func{"GET /v1/recover": v.get, "POST /v1/recover": v.post},
		Requests: map[byte]muster.RequestHandler{service.SurvivorRequest: v.respond},
	}
}

// survivorService is the state of [SurvivorService].
type survivorService struct {
	m        *service.Member
	node     service.Node // unlike m.Node, its status includes the members without data
	stopThen func(func() error)
	started  time.Time
	chosen   choice
}

func (v *survivorService) get(ctx context.Context, r *http.Request) (any, error) {
	if to := r.URL.Query().Get("member"); to != "" {
		return v.forward(ctx, to, RecoveryRequest{})
	}
	return v.describe(ctx)
}

func (v *survivorService) post(ctx context.Context, r *http.Request) (any, error) {
	var req RecoveryRequest
	if err := adminapi.ReadJSON(r, &req); err != nil {
		return nil, err
	}
	command, err := kv.EncodeBump(req.BumpRevision)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	// Give a newly started member time to connect to its peers. Otherwise it could wrongly conclude that the
	// quorum is lost, or accept credentials that were revoked while it was down.
	if err := wait.Sleep(ctx, meetTime-time.Since(v.started)); err != nil {
		return nil, fmt.Errorf("%w: this member has just started; try again", muster.ErrRefused)
	}
	// Forward only the announcement of a choice. The chosen member has the newest users, so it must check the
	// caller's credentials itself before it re-forms the cluster.
	if to := r.URL.Query().Get("member"); to != "" && req.Chosen != "" {
		return v.forward(ctx, to, req)
	}
	if req.Chosen != "" {
		return v.reserve(ctx, req)
	}
	s, err := v.describe(ctx)
	if err != nil {
		return nil, err
	}
	if cause := s.refusal(&req); cause != "" {
		return nil, fmt.Errorf("%w: the cluster is not re-formed from %s: %s", muster.ErrRefused, s.Name, cause)
	}
	opt := muster.RecoverOptions{Command: command, Survivors: req.Survivors, VoterZones: req.VoterZones, Revision: s.Revision}
	if _, err := recovery.VoterZonesAfter(&s.Inspection, opt.Survivors, opt.VoterZones); err != nil {
		return nil, err
	}
	if err := v.chosen.accept(s.Name, s.Generation, true); err != nil {
		return nil, err
	}
	v.stopThen(func() error { return reform(s.Dir, opt) })
	return admin.Done{Done: s.Name + " restarts, and re-forms the cluster"}, nil
}

// reserve makes this member refuse recoveries from any member but req.Chosen, for [HoldTime].
func (v *survivorService) reserve(ctx context.Context, req RecoveryRequest) (any, error) {
	self, err := v.node.Inspect(ctx)
	if err != nil {
		return nil, err
	}
	if self.ID != req.ID || self.Generation != req.Generation || self.Epoch != req.Epoch {
		return nil, fmt.Errorf("%w: it has restarted since it was compared; try again", muster.ErrRefused)
	}
	return admin.Done{Done: self.Name + " accepts " + req.Chosen}, v.chosen.accept(req.Chosen, self.Generation, false)
}

// forward sends req to the member with the given ID, and returns its response. The error has the code
// [admin.CodeRefused] if that member doesn't carry out the request, and [admin.CodeNoSuchMember] if a node from outside
// the cluster has taken the member's peer address.
func (v *survivorService) forward(ctx context.Context, to string, req RecoveryRequest) (json.RawMessage, error) {
	var id cluster.NodeID
	if err := id.UnmarshalText([]byte(to)); err != nil {
		return nil, fmt.Errorf("%w: member: %w", muster.ErrConfig, err)
	}
	body, _ := json.Marshal(req) // req was decoded from JSON
	response, err := v.m.Node.Ask(ctx, id, append([]byte{service.SurvivorRequest}, body...))
	var refusal interface{ NodeOutside(cluster.ClusterID) bool }
	switch {
	case errors.As(err, &refusal) && refusal.NodeOutside(v.node.Status().ClusterID):
		return nil, &admin.Error{Code: admin.CodeNoSuchMember, Message: err.Error(), Outcome: admin.DidNotHappen}
	case errors.Is(err, muster.ErrOverloaded), errors.As(err, new(*muster.AnswerError)):
		return nil, fmt.Errorf("%w: %s", muster.ErrRefused, strings.TrimPrefix(err.Error(), muster.ErrOverloaded.Error()+": "))
	}
	return response, err
}

// respond handles a request that another member has forwarded. A request that names no choice asks for the [Survivor].
func (v *survivorService) respond(ctx context.Context, _ cluster.NodeID, body []byte) ([]byte, error) {
	var req RecoveryRequest
	var response any
	err := json.Unmarshal(body, &req)
	if err == nil && req.Chosen != "" {
		response, err = v.reserve(ctx, req)
	} else if err == nil {
		response, err = v.describe(ctx)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(response)
}

func (v *survivorService) describe(ctx context.Context) (s Survivor, err error) {
	m, node := v.m, v.node
	if s.Quorum = quorum(ctx, m, node); s.Quorum != Leader {
		// This member learns of one that has joined while it was down only when that member dials it.
		if err := wait.Sleep(ctx, meetTime-time.Since(v.started)); err != nil {
			return s, err
		}
	}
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
	s.Connected = []cluster.NodeID{}
	for _, other := range node.Traffic() {
		if other.Connected || other.Incoming {
			s.Connected = append(s.Connected, other.ID)
		}
	}
	return s, nil
}

func quorum(ctx context.Context, m *service.Member, node service.Node) Quorum {
	// Send real requests, because the status still shows a leader and connections for some time after they are lost.
	ctx, cancel := context.WithTimeout(ctx, min(max(m.ElectionTimeout, time.Second), 2*time.Second))
	defer cancel()
	st, voters := node.Status(), 0
	responses := make(chan bool, len(st.Members))
	for _, v := range st.Members {
		if v.Role == cluster.Voter {
			voters++
			go func() { responses <- v.ID == st.Self.ID || v.Connected && responds(ctx, m, v.ID) }()
		}
	}
	if st.Leader != 0 {
		if _, err := m.Node.ReadIndex(ctx); err == nil {
			return Leader
		}
	}
	blocking := []string{reasoncode.WitnessAhead, reasoncode.LogInDoubt, reasoncode.ConflictLogsDiffer, reasoncode.ConflictFoundedAgain}
	if slices.ContainsFunc(node.Why(), func(r event.Reason) bool { return slices.Contains(blocking, r.Code) }) {
		return Blocked
	}
	responding := 0
	for range voters {
		if <-responses {
			responding++
		}
	}
	// If a majority of the voters responds, an election should succeed. A joint configuration also needs a majority of
	// the old voters, whom the status doesn't list. Assume that the old majority is lost after ten election timeouts
	// without a leader.
	if responding > voters/2 && (!st.Joint || m.Node.Glance().Leaderless < 10*m.ElectionTimeout) {
		return Electing
	}
	return Missing
}

// responds reports whether another member responds to a request, even if only with an error.
func responds(ctx context.Context, m *service.Member, id cluster.NodeID) bool {
	_, err := m.Node.Ask(ctx, id, append([]byte{service.AdminRequest}, "/v1/status"...))
	return ctx.Err() == nil && !errors.Is(err, muster.ErrUnreachable) && !errors.Is(err, muster.ErrUnknownOutcome)
}

// refusal returns why the member doesn't carry out the request, or "".
func (s *Survivor) refusal(req *RecoveryRequest) string {
	switch {
	case s.ID != req.ID || s.Generation != req.Generation:
		return "the request is for another member or generation"
	case s.Quorum == Leader:
		return "it has a leader and a quorum"
	case s.MustStop:
		return "it can't check permissions until it is repaired"
	}
	// A member may have connected since the survivors were compared. A request may give only their names.
	for _, id := range s.Connected {
		m, _ := (&replicated.Membership{Members: s.Members}).Member(id)
		compared := func(c cluster.Member) bool { return c.ID == id || c.ID == 0 && c.Name == m.Name }
		if m.NodeRole.StoresData() && !slices.ContainsFunc(req.Survivors, compared) {
			return cmp.Or(m.Name, "member "+id.String()) + " runs, but was not compared with it; try again; " + service.OldCommand
		}
	}
	return s.Unfit
}

// reform re-forms the cluster from the stopped member in dir. Even on success it returns [muster.ErrNeedsRepair], which
// causes the member to be restarted.
func reform(dir string, opt muster.RecoverOptions) error {
	_, err := snapshot.Recover(context.Background(), dir, opt, nil)
	if err != nil {
		return fmt.Errorf("the cluster could not be re-formed from this member: %w; %w", err, muster.ErrNeedsRepair)
	}
	return fmt.Errorf("an operator has re-formed the cluster from this member; %w", muster.ErrNeedsRepair)
}
