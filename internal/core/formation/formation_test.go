package formation

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// formationAtA returns a Formation on host a with the seeds a, b and c, which
// has seen b and c as blank nodes.
func formationAtA(d Durable) (*Formation, *world) {
	w := threeFounders()
	f := New(w.nodes[0].cfg, d)
	f.HandleFailure("a", &wire.Refusal{Code: wire.RefusedSelf}, "")
	for _, n := range w.nodes[1:] {
		f.HandleResponse(n.host, n.hello(), wire.Response{Probe: &wire.ProbeReply{}})
	}
	return f, w
}

func (w *world) genesisOf(nonce string) []byte {
	g := wire.Genesis{Protocol: wire.GenesisProtocol, Cluster: "test", Seeds: []string{"a", "b", "c"}, Nonce: []byte(nonce)}
	for _, n := range w.nodes {
		g.Founders = append(g.Founders, n.cfg.Self)
	}
	return g.Encode()
}

// TestHighestBallotIsProposedAgain checks Paxos's rule for accepted values.
func TestHighestBallotIsProposedAgain(t *testing.T) {
	w := threeFounders()
	low := wire.Ballot{Counter: 1, Node: incarnation(2)}
	high := wire.Ballot{Counter: 1, Node: incarnation(3)}
	f, _ := formationAtA(Durable{Stage: wire.Promised, Promised: high})
	b := f.attempt.ballot
	if b.Counter != 2 {
		t.Fatalf("started with ballot %s, which is not above the promised one", ballot(b))
	}
	f.HandleResponse("b", w.nodes[1].hello(),
		wire.Response{Promise: &wire.Promise{Ballot: b, Accepted: high, Genesis: w.genesisOf("high")}})
	f.HandleResponse("c", w.nodes[2].hello(), wire.Response{Promise: &wire.Promise{Ballot: b, Accepted: low, Genesis: w.genesisOf("low")}})
	e := f.Effects()
	if e.Save == nil || string(e.Save.Genesis) != string(w.genesisOf("high")) {
		t.Fatalf("accepted %+v", e.Save)
	}
}

// TestSecondRoundNeedsEveryPromise checks that no founder is asked to accept
// before all have promised. A founder without a promise might have accepted
// another genesis, or be founded by one. It also checks that nothing is founded
// before all have accepted.
func TestSecondRoundNeedsEveryPromise(t *testing.T) {
	f, w := formationAtA(Durable{})
	ballot := f.attempt.ballot
	f.HandleResponse("b", w.nodes[1].hello(), wire.Response{Promise: &wire.Promise{Ballot: ballot}})
	for range 10 {
		f.Tick()
	}
	e := f.Effects()
	if asked := slices.ContainsFunc(e.Calls, func(c Call) bool { return c.Request.Accept != nil }); asked || f.Stage() != wire.Promised {
		t.Errorf("with two promises of three: %s, asks to accept: %v", f.Stage(), asked)
	}
	f.HandleResponse("c", w.nodes[2].hello(), wire.Response{Promise: &wire.Promise{Ballot: ballot}})
	f.HandleResponse("b", w.nodes[1].hello(), wire.Response{Accept: &wire.AcceptReply{Ballot: ballot}})
	for range 10 {
		f.Tick()
	}
	if e := f.Effects(); f.Stage() != wire.Accepted || e.Done {
		t.Errorf("with two acceptances of three: %s, %+v", f.Stage(), e.Joined)
	}
	f.HandleResponse("c", w.nodes[2].hello(), wire.Response{Accept: &wire.AcceptReply{Ballot: ballot}})
	if e := f.Effects(); !e.Done || e.Save == nil || !e.Save.Founded {
		t.Errorf("with all acceptances: %s, %+v", f.Stage(), e.Joined)
	}
}

// TestPromiseOfAnotherDiskIsIgnored checks that a promise from another disk at a
// founder's address doesn't count. The attempt starts again with that disk.
func TestPromiseOfAnotherDiskIsIgnored(t *testing.T) {
	f, w := formationAtA(Durable{})
	b := f.attempt.ballot
	w.nodes[2].setInc(incarnation(7))
	for _, n := range w.nodes[1:] {
		f.HandleResponse(n.host, n.hello(), wire.Response{Promise: &wire.Promise{Ballot: b}})
	}
	e := f.Effects()
	if f.Stage() != wire.Promised || f.attempt == nil || f.attempt.ballot.Counter != b.Counter+1 {
		t.Fatalf("%s, attempt %+v", f.Stage(), f.attempt)
	}
	asked := false
	for _, c := range e.Calls {
		asked = asked || c.Addr == "c" && c.Request.Prepare != nil && c.Request.Prepare.To == incarnation(7)
	}
	if !asked {
		t.Errorf("the new disk was not asked: %+v", e.Calls)
	}
}

// TestRefusesFounding checks the codes and texts with which a node refuses to
// take part in founding.
func TestRefusesFounding(t *testing.T) {
	w := threeFounders()
	b := w.nodes[1]
	ask := func(f *Formation, change func(*wire.Prepare)) string {
		f.Effects()
		p := wire.Prepare{
			Ballot: wire.Ballot{Counter: 9, Node: b.cfg.Self.Incarnation}, To: incarnation(1),
			Founders: []wire.Identity{w.nodes[0].cfg.Self, b.cfg.Self, w.nodes[2].cfg.Self}, Seeds: []string{"c", "b", "a"},
		}
		change(&p)
		f.HandleRequest(7, b.hello(), wire.Request{Prepare: &p})
		e := f.Effects()
		if len(e.Replies) != 1 || e.Replies[0].ID != 7 || e.Replies[0].Response.Promise == nil {
			t.Fatalf("replies: %+v", e.Replies)
		}
		r := e.Replies[0].Response.Promise
		if (r.Code == "") != (e.Save != nil) || (r.Code == "") != (r.Refused == "") {
			t.Fatalf("%+v with save %+v", r, e.Save)
		}
		return r.Code
	}
	same := func(*wire.Prepare) {}
	static := func() *Formation { f, _ := formationAtA(Durable{}); return f }
	seeing := static()
	member := b.hello()
	member.Stage, member.ClusterID = wire.InCluster, cluster.ClusterID{1}
	seeing.HandleResponse("b", member, wire.Response{Probe: &wire.ProbeReply{}})
	silent := seeing.Clone()
	silent.HandleFailure("b", nil, "connection refused")
	join, single := w.nodes[0].cfg, w.nodes[0].cfg
	join.Mode, single.Mode = JoinOnly, Single
	accepted := Durable{Stage: wire.Accepted, Genesis: w.genesisOf("x"), Accepted: wire.Ballot{Counter: 1},
		Promised: wire.Ballot{Counter: 1}}
	for _, c := range []struct {
		name   string
		f      *Formation
		change func(*wire.Prepare)
		want   string
	}{
		{"accepted", static(), same, ""},
		{"old ballot", static(), func(p *wire.Prepare) { p.Ballot.Counter = 0 }, codeBallotLow},
		{"old disk", static(), func(p *wire.Prepare) { p.To = incarnation(9) }, codeWrongDisk},
		{"other seeds", static(), func(p *wire.Prepare) { p.Seeds = []string{"a", "b"} }, codeSeeds},
		{"two founders for three seeds", static(), func(p *wire.Prepare) { p.Founders = p.Founders[:2] }, codeSeeds},
		{"this node is not a founder", static(), func(p *wire.Prepare) { p.Founders = p.Founders[1:] }, codeMalformed},
		{"not sorted", static(), func(p *wire.Prepare) { p.Founders[0], p.Founders[1] = p.Founders[1], p.Founders[0] }, codeMalformed},
		{"ballot of another node", static(), func(p *wire.Prepare) { p.Ballot.Node = incarnation(3) }, codeMalformed},
		{"sees a cluster", seeing, same, codeCluster},
		{"saw a cluster", silent, same, codeCluster},
		{"join only", New(join, Durable{}), same, codeJoinOnly},
		{"single that accepted", New(single, accepted), same, codeSingle},
	} {
		if got := ask(c.f, c.change); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// TestSingleAfterAccept checks that a node with Single founds nothing if others
// may have founded a cluster with it.
func TestSingleAfterAccept(t *testing.T) {
	w := threeFounders()
	cfg := w.nodes[0].cfg
	cfg.Mode = Single
	if e := New(cfg, Durable{Stage: wire.Promised, Promised: wire.Ballot{Counter: 1}}); !e.Effects().Done {
		t.Error("a promise alone prevents --single")
	}
	f := New(cfg, Durable{Stage: wire.Accepted, Genesis: w.genesisOf("x"), Accepted: wire.Ballot{Counter: 1}})
	if e := f.Effects(); e.Done || e.Save != nil {
		t.Errorf("founded: %+v", e)
	}
	if why := f.Why(); len(why) != 1 || why[0].Code != "single_after_accept" {
		t.Errorf("says %+v", why)
	}
	f.HandleRequest(1, w.nodes[1].hello(), wire.Request{Commit: &wire.Commit{Genesis: w.genesisOf("x")}})
	if e := f.Effects(); !e.Done || e.Save == nil || !e.Save.Founded {
		t.Errorf("not founded by the accepted genesis: %+v", e)
	}
}

// TestUnreadableGenesisBlocks checks that a node does nothing that could
// contradict a genesis that it can't read.
func TestUnreadableGenesisBlocks(t *testing.T) {
	f, w := formationAtA(Durable{Stage: wire.Accepted, Genesis: []byte("{"), Accepted: wire.Ballot{Counter: 1}})
	member := w.nodes[1].hello()
	member.Stage, member.ClusterID = wire.InCluster, cluster.ClusterID{1}
	f.HandleResponse("b", member, wire.Response{Probe: &wire.ProbeReply{}})
	for range 100 {
		f.Tick()
	}
	e := f.Effects()
	for _, c := range e.Calls {
		if c.Request.Probe == nil {
			t.Errorf("asks %+v", c)
		}
	}
	if why := f.Why(); e.Save != nil || len(why) != 1 || why[0].Code != "state_unreadable" {
		t.Errorf("save %+v, says %+v", e.Save, why)
	}
}

// TestOneCallAtATime checks that an address gets no second request of a kind
// while one is in flight, and gets one after a timeout.
func TestOneCallAtATime(t *testing.T) {
	w := threeFounders()
	f := New(w.nodes[0].cfg, Durable{})
	count := map[string]int{}
	for range timeoutRetries*retryTicks - 1 {
		for _, c := range f.Effects().Calls {
			count[c.Addr]++
		}
		f.Tick()
	}
	if !reflect.DeepEqual(count, map[string]int{"a": 1, "b": 1, "c": 1}) {
		t.Fatalf("calls: %v", count)
	}
	f.Tick()
	if n := len(f.Effects().Calls); n != 3 {
		t.Fatalf("%d calls after all were lost", n)
	}
	f.HandleFailure("b", nil, "connection refused")
	f.HandleFailure("b", nil, "b: connection refused")
	if why := f.Why(); !slices.ContainsFunc(why, func(r event.Reason) bool {
		return strings.HasPrefix(r.Text, "b has not responded for 2s: connection")
	}) {
		t.Errorf("the text doesn't contain the address exactly once: %v", why)
	}
	for range retryTicks {
		f.Tick()
	}
	if calls := f.Effects().Calls; len(calls) != 1 || calls[0].Addr != "b" {
		t.Fatalf("calls after a failure: %+v", calls)
	}
}

// TestJoinKeepsAsking checks that a node asks the members in turn while the
// join is pending, and less often after a refusal.
func TestJoinKeepsAsking(t *testing.T) {
	w := threeFounders()
	cfg := w.nodes[0].cfg
	cfg.Mode, cfg.Seeds = JoinOnly, []string{"b", "c"}
	f := New(cfg, Durable{})
	member := func(i int) wire.Hello {
		h := w.nodes[i].hello()
		h.Stage, h.ClusterID = wire.InCluster, cluster.ClusterID{1}
		return h
	}
	joins := func() (to []string) {
		for _, c := range f.Effects().Calls {
			if c.Request.Join != nil {
				to = append(to, c.Addr)
			}
		}
		return to
	}
	wait := func(ticks int) {
		for range ticks {
			f.Tick()
			f.HandleFailure("c", nil, "x") // avoids probes
			f.HandleResponse("b", member(1), wire.Response{Probe: &wire.ProbeReply{}})
			f.HandleResponse("c", member(2), wire.Response{Probe: &wire.ProbeReply{}})
		}
	}
	f.HandleResponse("b", member(1), wire.Response{Probe: &wire.ProbeReply{}})
	if got := joins(); got != nil {
		t.Fatalf("asked %v before c had responded", got)
	}
	f.HandleResponse("c", member(2), wire.Response{Probe: &wire.ProbeReply{}})
	if got := joins(); !reflect.DeepEqual(got, []string{"b"}) {
		t.Fatalf("asked %v first", got)
	}
	f.HandleResponse("b", member(1), wire.Response{Join: &wire.JoinReply{Status: wire.JoinPending}})
	wait(retryTicks)
	if got := joins(); !reflect.DeepEqual(got, []string{"c"}) {
		t.Fatalf("asked %v after b said pending", got)
	}
	f.HandleResponse("c", member(2), wire.Response{Join: &wire.JoinReply{Status: wire.JoinRefused, Code: "name_taken",
		Reason: "the name is taken"}})
	if why := f.Why(); len(why) != 1 || why[0].Code != reasoncode.JoinRefused {
		t.Fatalf("says %+v", why)
	}
	wait(slowRetries*retryTicks - 1)
	if got := joins(); got != nil {
		t.Fatalf("asked %v soon after a refusal", got)
	}
	wait(1)
	if got := joins(); len(got) != 1 {
		t.Fatalf("asked %v in the end", got)
	}
}

// TestRespondAsMember checks the responses of members to nodes without a cluster.
func TestRespondAsMember(t *testing.T) {
	w := threeFounders()
	raw := w.genesisOf("x")
	d := Durable{Stage: wire.InCluster, Founded: true, Genesis: raw, ClusterID: wire.GenesisID(raw)}
	g, err := wire.DecodeGenesis(raw)
	if err != nil {
		t.Fatal(err)
	}
	m := g.Membership(d.ClusterID)
	if p := RespondAsMember(d, m, wire.Request{Probe: &wire.Probe{}}).Probe; string(p.Genesis) != string(raw) ||
		!reflect.DeepEqual(p.Known, []string{"a", "b", "c"}) {
		t.Errorf("probe: %+v", p)
	}
	if p := RespondAsMember(d, m, wire.Request{Prepare: &wire.Prepare{}}).Promise; p.Code != codeNotBlank {
		t.Errorf("prepare: %+v", p)
	}
	if a := RespondAsMember(d, m, wire.Request{Accept: &wire.Accept{}}).Accept; a.Code != codeNotBlank {
		t.Errorf("accept: %+v", a)
	}
	if c := RespondAsMember(d, m, wire.Request{Commit: &wire.Commit{Genesis: raw}}).Commit; c.Code != "" {
		t.Errorf("commit of its own: %+v", c)
	}
	if c := RespondAsMember(d, m, wire.Request{Commit: &wire.Commit{Genesis: w.genesisOf("y")}}).Commit; c.Code == "" {
		t.Error("a Commit of another genesis was accepted")
	}
	if a := RespondAsMember(Durable{Stage: wire.Removed}, m, wire.Request{Accept: &wire.Accept{}}).Accept; a.Code != "removed" {
		t.Errorf("removed: %+v", a)
	}
	if r := RespondAsMember(d, m, wire.Request{Join: &wire.Join{}}); r.Nack == nil {
		t.Errorf("join: %+v", r)
	}
}

// TestCloneIsIndependent checks that a clone is independent, and has the same
// fingerprint until one of the two changes.
func TestCloneIsIndependent(t *testing.T) {
	f, w := formationAtA(Durable{})
	c := f.Clone()
	before := f.Fingerprint()
	if c.Fingerprint() != before {
		t.Fatal("a clone differs")
	}
	c.HandleResponse("b", w.nodes[1].hello(), wire.Response{Promise: &wire.Promise{Ballot: c.attempt.ballot}})
	c.HandleFailure("c", nil, "x")
	if f.Fingerprint() != before {
		t.Error("the clone's inputs reached the original")
	}
	if c.Fingerprint() == before {
		t.Error("another state has the same fingerprint")
	}
}
