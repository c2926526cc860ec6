// Package scenario_test tests whole nodes with a network in memory and in
// virtual time. Each test is one scenario, such as a failure that a cluster
// must survive.
package scenario_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/mustertest"
)

func TestMain(m *testing.M) {
	if !depth.Full() { // the scenarios that do many things at once
		depth.RaceOnly(TestOutcomes, TestGrowth, TestRestarts, TestAsk, TestOverloaded, TestWritesOutliveTheirLeader,
			TestCloseAnywhere, TestCloseAnswersAll, TestCloseUnderFire, TestCloseInCallback,
			TestCloseEndsRequestsOfCallbacks, TestMachineIsClosedAfterOnEvent,
			TestInstallAndCloseInterruptACapturedSnapshot, TestLogCompactedNeedsSnapshot, TestDamageIsNotSent,
			TestLeadFollowsTheLeadership, TestLeadCallsOncePerTermAndReportsWhyItEnds,
			TestTransfer, TestTransferToStandby, TestTransferWhileAllStop, TestRemoveLeaderSelfLastVoter,
			TestRestoredNodeRestartsWhileItJoins, TestPeerTLSFiles, TestPeerTLSSource)
	}
	ramdisk.Use()
	debug.SetGCPercent(400) // the heap is small, so the default collects all the time
	goleak.VerifyTestMain(m)
}

// inVirtualTime runs a scenario in virtual time.
func inVirtualTime(t *testing.T, tell func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, tell)
}

// shortened returns d, or an eighth of it at reduced depth. It is for waits
// during which something must not happen: these are slow even in virtual time,
// and repeat the same work many times.
func shortened(d time.Duration) time.Duration { return time.Duration(depth.Share(int(d))) }

// startCluster returns a running cluster whose founders are all ready.
func startCluster(t *testing.T, opt mustertest.Options) *mustertest.Cluster {
	t.Helper()
	c := mustertest.New(t, opt)
	c.Start()
	c.Ready(t.Context())
	return c
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// propose proposes a command to a member and ends the test if that fails.
func propose(t *testing.T, m *mustertest.Member, command string) {
	t.Helper()
	if _, err := m.Propose(within(t, mustertest.Patience), []byte(command)); err != nil {
		t.Fatalf("propose %.20q at %s: %v", command, m.Name, err)
	}
}

// proposeMany proposes n commands of the given size in bytes.
func proposeMany(t *testing.T, m *mustertest.Member, label string, n, size int) {
	t.Helper()
	pad := strings.Repeat("x", size)
	for i := range n {
		propose(t, m, fmt.Sprintf("%s-%d-%s", label, i, pad))
	}
}

// checkAppliedOnce checks that each command was applied exactly once on each running
// member.
func checkAppliedOnce(t *testing.T, c *mustertest.Cluster, commands ...string) {
	t.Helper()
	for _, name := range c.Running() {
		counts := countApplied(c.Member(name))
		for _, x := range commands {
			if n := counts[x]; n != 1 {
				t.Errorf("%s applied %q %d times, want once", name, x, n)
			}
		}
	}
}

func id(m *mustertest.Member) cluster.NodeID { return m.Status().Self.ID }

// memberLines formats the members with their roles and addresses.
func memberLines(s *cluster.Status) string {
	var out []string
	for _, m := range s.Members {
		out = append(out, fmt.Sprintf("%s %s %s %s", m.ID, m.Name, m.Role, m.PeerAddr))
	}
	slices.Sort(out)
	return strings.Join(out, "\n")
}

// voters returns the names of the voters as seen by m, sorted.
func voters(m *mustertest.Member) []string {
	var out []string
	for _, x := range m.Status().Members {
		if x.Role == cluster.Voter {
			out = append(out, x.Name)
		}
	}
	slices.Sort(out)
	return out
}

func follower(ctx context.Context, c *mustertest.Cluster) *mustertest.Member {
	return c.Member(c.Others(c.Leader(ctx).Name)[0])
}

// why reports whether m gives a reason with the code whose text contains all
// words.
func why(m *mustertest.Member, code string, words ...string) bool {
	for _, r := range m.Why() {
		if r.Code != code {
			continue
		}
		ok := r.WayOut != ""
		for _, w := range words {
			ok = ok && strings.Contains(r.Text, w)
		}
		if ok {
			return true
		}
	}
	return false
}

// stranger speaks the protocol between members without being a node. It sends
// the requests of a node and returns the responses.
type stranger struct {
	self    wire.Identity
	cluster cluster.ClusterID // shown in its Hello; zero for none
	ahead   atomic.Int64      // how far its clock is ahead, in nanoseconds
	tr      *transport.Transport
}

// newStranger returns a stranger that accepts connections at the address of its
// name.
func newStranger(t *testing.T, c *mustertest.Cluster, name string, member cluster.ClusterID) *stranger {
	t.Helper()
	inc := cluster.Incarnation{0: 1}
	copy(inc[1:], name)
	s := &stranger{
		self:    wire.Identity{Incarnation: inc, NodeID: inc.NodeID(), Name: name, PeerAddr: mustertest.Addr(name)},
		cluster: member,
	}
	network := c.Config(name).Network
	l, err := network.Listen(s.self.PeerAddr)
	if err != nil {
		t.Fatal(err)
	}
	s.tr = transport.New(transport.Config{Network: network, Listeners: []net.Listener{l}, Handler: s})
	s.tr.Start()
	t.Cleanup(func() { s.tr.Close() })
	return s
}

func (s *stranger) ask(ctx context.Context, member string, req wire.Request) (wire.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	resp, _, err := s.tr.Call(ctx, mustertest.Addr(member), 0, req)
	return resp, err
}

// join sends one request to join to a member.
func (s *stranger) join(ctx context.Context, member string) (*wire.JoinReply, error) {
	resp, err := s.ask(ctx, member, wire.Request{Join: &wire.Join{Self: s.self, Cluster: "muster"}})
	if err == nil && resp.Join == nil {
		err = errors.New("no answer to the question")
	}
	return resp.Join, err
}

func (s *stranger) Hello() wire.Hello {
	h := wire.Hello{Protocol: wire.MinProtocol, Cluster: "muster", ClusterID: s.cluster, Self: s.self, Stage: wire.Blank, Now: time.Now().Add(time.Duration(s.ahead.Load())).UnixMilli()}
	if !s.cluster.IsZero() {
		h.Stage = wire.InCluster
	}
	return h
}

func (s *stranger) Check(wire.Hello, bool) *wire.Refusal { return nil }

func (s *stranger) Control(_ context.Context, _ wire.Hello, req wire.Request) wire.Response {
	if req.Probe != nil {
		return wire.Response{Probe: &wire.ProbeReply{}}
	}
	return wire.Response{Nack: &wire.Nack{Code: "stranger", Reason: "this is no node"}}
}

func (s *stranger) Messages(wire.Hello, *wire.Batch) error         { return nil }
func (s *stranger) Snapshot(context.Context, wire.Hello, net.Conn) {}
func (s *stranger) Unreachable(cluster.NodeID)                     {}
func (s *stranger) Question(context.Context, wire.Hello, []byte) wire.Answer {
	return wire.Answer{Verdict: wire.Declined}
}
func (s *stranger) Refused(_ cluster.NodeID, _ string, _ *wire.Refusal) {}

// checkOutcome checks that err is one of the errors that a proposal may return. It
// reports whether the error says that the command was certainly not applied.
func checkOutcome(t *testing.T, err error) (never bool) {
	t.Helper()
	switch {
	case errors.Is(err, muster.ErrUnknownOutcome):
		return false
	case errors.Is(err, muster.ErrNotLeader), errors.Is(err, muster.ErrNotMember), errors.Is(err, muster.ErrOverloaded), errors.Is(err, muster.ErrStopped):
		return true
	}
	t.Errorf("the error doesn't tell the outcome: %v", err)
	return false
}

// waitStopped waits until a node has stopped by itself.
func waitStopped(t *testing.T, m *mustertest.Member) {
	t.Helper()
	select {
	case <-m.Done():
	case <-time.After(time.Minute):
		t.Fatalf("%s has not stopped: %+v", m.Name, m.Status())
	}
}

// countApplied returns how often the member has applied each command.
func countApplied(m *mustertest.Member) map[string]int {
	counts := map[string]int{}
	for _, x := range m.Journal().Commands() {
		counts[x.Command]++
	}
	return counts
}

// saw is like m.Saw, but first lets m deliver its pending events. An event is delivered after the state
// that it describes has become visible. The test must run in virtual time.
func saw(m *mustertest.Member, kind string) bool {
	time.Sleep(time.Nanosecond) // returns when all other goroutines are blocked
	return m.Saw(kind)
}
