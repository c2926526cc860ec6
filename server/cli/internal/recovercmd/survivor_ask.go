package recovercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service/outage"
)

// stopProgram is the hint shown when a running member is a program that embeds the library.
const stopProgram = "Stop all members, and run `muster recover quorum --data-dir DIR` on the directory of each one that has data."

// askSurvivors collects the state of the surviving members: from the data directories, the endpoints, and every member that the
// most up-to-date survivor knows. It changes nothing. It fails if a directory can't be read, if no member is found, or
// if the members belong to different clusters.
func askSurvivors(ctx context.Context, c *client.Client, endpoints, dirs []string) (*Survey, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	q := &survey{client: c, timeout: c.RequestTimeout(), errs: map[string]error{}}
	q.peerResponds, q.forwarded = map[string]func() bool{}, map[[2]cluster.NodeID]error{}
	for _, dir := range dirs {
		r, err := inspectSurvivor(ctx, dir)
		if err != nil {
			return nil, err
		}
		self, _ := (&replicated.Membership{Members: r.Members}).Member(r.ID)
		a := Asked{Survivor: outage.Survivor{Inspection: r, PeerAddr: self.PeerAddr}, Program: snapshot.ProgramOf(ctx, dir)}
		q.nodes, q.library = append(q.nodes, a), q.library || a.Program.IsLibrary()
	}
	q.ask(ctx, endpoints)
	s := &Survey{Survivors: q.members(func(*Asked) bool { return true }), Unasked: []Unasked{}}
	if len(s.Survivors) == 0 {
		errs := []error{errors.New("found no member that has data of a cluster")}
		if len(endpoints) > 0 && !errors.Is(c.ExplainLibrary(ctx, errs[0]), errs[0]) {
			return nil, cmdline.WithHint(fmt.Errorf("nothing was changed: the program at %s embeds only the library, "+
				"and can't re-form its cluster while it runs", c.Addr), stopProgram)
		}
		for _, e := range endpoints {
			errs = append(errs, q.errs[e])
		}
		return nil, cmdline.WithHint(errors.Join(errs...),
			"Run this command on a member that still has its data, or name that member with --endpoint.")
	}
	best := *s.Best()
	if i := slices.IndexFunc(s.Survivors, func(a Asked) bool { return a.ClusterID != best.ClusterID }); i >= 0 {
		return nil, fmt.Errorf("%s is in cluster %s, but %s is in cluster %s; name the members of only one",
			best.Name, best.ClusterID, s.Survivors[i].Name, s.Survivors[i].ClusterID)
	}
	if len(best.Policy.VoterZones) > 0 {
		// The cluster may have lost a whole region, whose members will all time out. Halve the timeout to shorten the
		// outage. Mistaking a slow member for a lost one does little harm here: with voter zones, a recovery removes no
		// member and deletes no member's data.
		q.timeout /= 2
	}
	// Repeat, because each newly found member may know of further members.
	askMore := func() bool {
		q.probePeers(ctx, s.Survivors)
		return q.ask(ctx, q.listedEndpoints(s.Survivors)) || q.askThroughPeers(ctx, s.Survivors)
	}
	for askMore() {
		s.Survivors = q.members(func(a *Asked) bool { return a.ClusterID == best.ClusterID })
	}
	for _, m := range slices.Concat(s.Best().Members, unlisted(s.Survivors)) {
		if !slices.ContainsFunc(s.Survivors, func(a Asked) bool { return a.ID == m.ID }) {
			s.Unasked = append(s.Unasked, q.explain(m, s.Survivors))
		}
	}
	slices.SortFunc(s.Unasked, func(a, b Unasked) int { return cmp.Compare(a.Name, b.Name) })
	// A stopped member's directory doesn't show which members have moved or joined since it stopped. Those members
	// keep dialling its peer address, so listen there.
	foundNode := slices.ContainsFunc(q.nodes, func(a Asked) bool { return a.Endpoint != "" }) ||
		slices.ContainsFunc(s.Unasked, func(u Unasked) bool { return u.Runs || u.Joins })
	if !foundNode && len(s.Unasked) > 0 {
		s.dialler = whoDials(ctx, c.Network, s.Best().PeerAddr)
	}
	return s, ctx.Err()
}

// survey holds the responses that [askSurvivors] has collected from the members so far.
type survey struct {
	client *client.Client
	nodes  []Asked
	errs   map[string]error // of each endpoint that was asked; nil if it has responded
	// forwarded has the error of each forwarded request, or nil. The key has the IDs of the forwarder and the receiver.
	forwarded map[[2]cluster.NodeID]error
	// library is set if the members run a program that embeds the library. Their client addresses are not muster's.
	library bool

	timeout      time.Duration          // of each request
	responded    sync.Map               // has the IDs of the members that have responded
	peerResponds map[string]func() bool // by peer address; waits for the result of the probe
}

// probePeers schedules a peer-port probe for each missing member. The probe overlaps with the request to the client
// port, so a dead member costs one timeout instead of two. It is skipped if the client port responds quickly, since a
// probe can make a healthy member report a refused connection.
func (q *survey) probePeers(ctx context.Context, survivors []Asked) {
	hasZones := len(survivors[0].Policy.VoterZones) > 0
	for _, m := range missing(survivors) {
		if q.peerResponds[m.PeerAddr] == nil {
			// Callers wait on a channel, because waiting inside a sync.Once would stop the virtual time of tests.
			responds, done := false, make(chan struct{})
			probe := sync.OnceFunc(func() {
				go func() {
					defer close(done)
					// A member that hangs may still have the most data. But a lost region's load balancer may accept
					// connections too, and must not prevent a promotion.
					port := probePeerPort(ctx, q.client.Network, m.PeerAddr, max(q.timeout, peerProbeTimeout/2))
					responds = port == portResponds || port == portHangs && !hasZones
				}()
			})
			q.peerResponds[m.PeerAddr] = func() bool { probe(); <-done; return responds }
			time.AfterFunc(q.timeout/4, func() {
				if _, ok := q.responded.Load(m.ID); !ok && ctx.Err() == nil {
					probe()
				}
			})
		}
	}
}

// ask queries the endpoints, skipping those already queried. It reports whether any were new.
func (q *survey) ask(ctx context.Context, endpoints []string) bool {
	endpoints = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(endpoints))), func(e string) bool {
		_, asked := q.errs[e]
		return asked
	})
	nodes, errs := make([]Asked, len(endpoints)), make([]error, len(endpoints))
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	wait.Each(endpoints, func(i int, e string) {
		nodes[i], errs[i] = askSurvivor(ctx, q.client, Asked{Endpoint: e})
		q.responded.Store(nodes[i].ID, true)
	})
	for i, e := range endpoints {
		if q.errs[e] = errs[i]; errs[i] == nil {
			q.nodes = append(q.nodes, nodes[i])
		}
	}
	return len(endpoints) > 0
}

// askThroughPeers asks the running survivors to forward the request to the missing members. A survivor addresses a
// member by ID at its peer port, so the member's client address doesn't matter. askThroughPeers reports whether it has
// sent a request.
func (q *survey) askThroughPeers(ctx context.Context, survivors []Asked) bool {
	var mu sync.Mutex
	var requests sync.WaitGroup
	before, asked := len(q.forwarded), maps.Clone(q.forwarded)
	for _, m := range missing(survivors) {
		for _, via := range survivors {
			pair := [2]cluster.NodeID{via.ID, m.ID}
			if _, ok := asked[pair]; ok || via.Endpoint == "" || via.Via != "" || !m.NodeRole.StoresData() {
				continue
			}
			asked[pair] = nil
			requests.Go(func() {
				if !slices.Contains(via.Connected, m.ID) && !q.peerResponds[m.PeerAddr]() {
					return // the request would only time out
				}
				a, err := q.forward(ctx, via, m.ID)
				mu.Lock()
				defer mu.Unlock()
				if q.forwarded[pair] = err; err == nil {
					q.responded.Store(m.ID, true)
					q.nodes = append(q.nodes, a)
				}
			})
		}
	}
	requests.Wait()
	return len(q.forwarded) > before
}

// openAfterCut is the longest time for which a connection between members stays open after the network has failed.
// It covers idleTimeout and keepAliveInterval of package transport.
const openAfterCut = 8 * time.Second

// errDisconnected means that a survivor has lost its connection to a member while the command ran.
var errDisconnected = errors.New("the connection has ended")

// forward asks the member with the given ID through the survivor via.
func (q *survey) forward(ctx context.Context, via Asked, id cluster.NodeID) (Asked, error) {
	requestCtx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	to := Asked{Endpoint: via.Endpoint, Via: via.Name}
	to.ID = id
	a, err := askSurvivor(requestCtx, q.client, to)
	refusal, ok := errors.AsType[*admin.Error](err)
	if err == nil || ok && refusal.Code == admin.CodeRefused || !slices.Contains(via.Connected, id) {
		return a, err
	}
	// After the network has failed, each of the survivor's connections to the member stays open until its own timeout.
	// Only a connection that outlasts that time shows that the member runs.
	ctx, cancel = context.WithTimeout(ctx, openAfterCut)
	defer cancel()
	for {
		if now, again := askSurvivor(ctx, q.client, via); again == nil && !slices.Contains(now.Connected, id) {
			return a, errDisconnected
		}
		if wait.Sleep(ctx, 300*time.Millisecond) != nil {
			return a, err
		}
	}
}

// askSurvivor asks the node that a.Endpoint, a.Via and a.ID name for the state of its log and membership.
func askSurvivor(ctx context.Context, c *client.Client, a Asked) (_ Asked, err error) {
	ctx, cancel := c.Timeout(ctx)
	defer cancel()
	a.Program = filekind.ServerProgram
	a.Survivor, err = admin.Get[outage.Survivor](ctx, c.Only(a.Endpoint), a.path())
	return a, err
}

// Reserve tells the running survivors which member the cluster will be rebuilt from. They then refuse any other
// choice for [outage.HoldTime]. Survivors are always contacted in the same order, so that one of two concurrent
// recoveries succeeds. A survivor that rejects the caller's credentials is skipped, because its list of users may be
// outdated.
func (s *Survey) Reserve(ctx context.Context, c *client.Client) error {
	return s.reserve(ctx, c, s.Survivors)
}

// KeepReserved renews the reservations made by [Survey.Reserve] until ctx ends. They could otherwise expire while the
// member chosen for the recovery restarts.
func (s *Survey) KeepReserved(ctx context.Context, c *client.Client) {
	for wait.Sleep(ctx, outage.HoldTime/3) == nil {
		_ = s.reserve(ctx, c, s.Survivors[1:]) // fails once the survivors restart to join
	}
}

func (s *Survey) reserve(ctx context.Context, c *client.Client, survivors []Asked) error {
	ctx, cancel := context.WithTimeout(ctx, outage.HoldTime/2) // no acceptance may expire before the last one
	defer cancel()
	for _, a := range slices.SortedStableFunc(slices.Values(survivors), byName) {
		if a.Endpoint == "" || a.MustStop || a.Unfit != "" {
			continue
		}
		req := outage.RecoveryRequest{ID: a.ID, Generation: a.Generation, Epoch: a.Epoch, Chosen: s.Best().Name}
		requestCtx, cancel := c.Timeout(ctx)
		_, err := c.Only(a.Endpoint).Post(requestCtx, a.path(), req)
		cancel()
		response := new(admin.Error)
		denied := errors.As(err, &response) &&
			(response.Code == admin.CodeUnauthenticated || response.Code == admin.CodePermissionDenied)
		if err != nil && !denied && (a.Damage == "" || response.Code == admin.CodeRefused) {
			return &cmdline.ExitError{Code: cmdline.ExitFailed, Err: fmt.Errorf("nothing was changed, because %s has not agreed: %w", a.Name, err)}
		}
	}
	return ctx.Err()
}

func byName(a, b Asked) int { return cmp.Compare(a.Name, b.Name) }

// members returns the distinct members for which keep returns true, most up-to-date first. In a tie, it prefers a
// running member that can restart itself, which saves the operator work. Remaining ties are broken by name, so that the
// order doesn't depend on the endpoint.
func (q *survey) members(keep func(*Asked) bool) (members []Asked) {
	for _, atOnce := range []bool{true, false} {
		for _, a := range slices.SortedStableFunc(slices.Values(q.nodes), byName) {
			// A copy of a data directory has the same ID, and on another machine it may have the same path too.
			same := func(b Asked) bool {
				return a.ID == b.ID && a.Dir == b.Dir && a.PeerAddr == b.PeerAddr && (a.Endpoint == "") == (b.Endpoint == "")
			}
			if a.canReform() == atOnce && !a.ClusterID.IsZero() && keep(&a) && !slices.ContainsFunc(members, same) {
				members = append(members, a)
			}
		}
	}
	slices.SortStableFunc(members, func(a, b Asked) int { return b.Compare(&a.Inspection) })
	return members
}

// missing returns the members that a survivor knows, but that have not responded yet. It includes members whose data
// directory was read directly, since that directory may be a copy.
func missing(survivors []Asked) (members []cluster.Member) {
	for _, a := range survivors {
		members = append(members, a.Members...)
	}
	return slices.DeleteFunc(append(members, unlisted(survivors)...), func(m cluster.Member) bool {
		return slices.ContainsFunc(survivors, func(a Asked) bool { return a.ID == m.ID && a.Endpoint != "" })
	})
}

// unlisted returns the members to which a survivor is connected, although no survivor lists them. They have joined
// while the survivors were down, so they have later writes. Only their IDs are known.
func unlisted(survivors []Asked) (members []cluster.Member) {
	listed := map[cluster.NodeID]bool{}
	for _, a := range survivors {
		for _, m := range a.Members {
			listed[m.ID] = true
		}
	}
	for _, a := range survivors {
		for _, id := range a.Connected {
			if !listed[id] {
				members, listed[id] = append(members, cluster.Member{ID: id, Name: id.String()}), true
			}
		}
	}
	return members
}

// listedEndpoints returns the client addresses of the missing members.
func (q *survey) listedEndpoints(survivors []Asked) (endpoints []string) {
	for _, m := range missing(survivors) {
		if m.ClientAddr != "" && !q.library {
			endpoints = append(endpoints, m.ClientAddr)
		}
	}
	return endpoints
}

// explain says why the member m could not be asked, and whether it may still run.
//
// A survivor's connection to m shows that m runs, because a handshake checks the ID. Without one, explain relies on m's
// peer address. A response at m's client address says nothing about m: that address may be the same on each machine.
func (q *survey) explain(m cluster.Member, survivors []Asked) Unasked {
	u := Unasked{Name: m.Name, Member: m}
	displaced := false
	for _, via := range survivors {
		err := q.forwarded[[2]cluster.NodeID{via.ID, m.ID}]
		if m.NodeRole.StoresData() && slices.Contains(via.Connected, m.ID) && !errors.Is(err, errDisconnected) {
			u.Error, u.Runs = "it is connected to "+via.Name, true
			if err != nil {
				u.Error += ", which reports: " + err.Error()
			}
			return u
		}
		refusal, ok := errors.AsType[*admin.Error](err)
		displaced = displaced || ok && refusal.Code == admin.CodeNoSuchMember
	}
	i := slices.IndexFunc(q.nodes, func(a Asked) bool { return a.Endpoint != "" && a.PeerAddr == m.PeerAddr })
	switch {
	case i >= 0:
		u.Error = "a node without its data runs at " + m.PeerAddr
		u.Joins = q.nodes[i].ClusterID.IsZero() && q.nodes[i].Name == m.Name
	case !m.NodeRole.StoresData():
		u.Error = "it is a " + m.NodeRole.String() + ", which has no data and lists no client address"
		u.Joins = m.WitnessToken == "" && q.peerResponds[m.PeerAddr]() // a witness token works only once
	case displaced:
		u.Error = "a node without its data runs at " + m.PeerAddr
	case q.library:
		u.Error, u.Runs = "its data directory was not given", q.peerResponds[m.PeerAddr]()
	default:
		u.Error, u.Runs = "nothing responds at its peer address "+m.PeerAddr, q.peerResponds[m.PeerAddr]()
		if u.Runs {
			u.Error = "it, or another node, runs at its peer address " + m.PeerAddr
		}
		if err := q.errs[m.ClientAddr]; err != nil {
			u.Error += ", and its client address fails: " + err.Error()
		}
	}
	return u
}
