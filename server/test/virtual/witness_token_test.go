package virtual

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// site is two members with data and a witness with a witness token.
type site struct {
	*servertest.Cluster
	t       *testing.T
	data    []*servertest.Host
	witness *servertest.Host
	root    *tls.Config
}

const secretValue = "the value of the key"

func newSite(t *testing.T, c *servertest.Cluster) *site {
	token := muster.NewToken(0)
	s := &site{Cluster: c, t: t}
	s.data = c.Found(2, func(h *servertest.Host) { h.Config.Node.Token = token })
	var err error
	s.root, err = private.TokenTLS(token)
	check(t, err)
	s.write()
	s.witness = c.Add()
	s.newToken()
	start(t, s.witness)
	s.awaitVote()
	return s
}

func (s *site) authority() *private.Authority {
	return private.AuthorityOf(s.Leader().Server().Node().Authority())
}

// newToken gives the witness a new witness token for its next start.
func (s *site) newToken() {
	token, err := muster.NewWitnessToken(pki.Witness{Name: s.witness.Name, Addr: s.witness.PeerAddr()})
	check(s.t, err)
	check(s.t, s.authority().AddToken(s.t.Context(), token))
	s.witness.Config.Node.Token = token
}

func (s *site) awaitVote() {
	s.t.Helper()
	eventually.True(s.t, "the witness votes", func() bool {
		st := s.Leader().Server().Status()
		m, _ := st.Member(s.witness.Server().Status().Self.ID)
		return m.Role == cluster.Voter && len(st.Members) == 3 && !st.Joint
	})
}

func (s *site) write() {
	s.t.Helper()
	kv := pb.NewKVClient(s.Dial(s.Leader().ClientAddr(), s.root))
	_, err := kv.Put(s.t.Context(), &pb.PutRequest{Key: []byte("key"), Value: []byte(secretValue)})
	check(s.t, err)
}

// members returns the members, as the leader knows them.
func (s *site) members() (out []cluster.Member) {
	for _, m := range s.Leader().Server().Status().Members {
		out = append(out, m.Member)
	}
	return out
}

// hasSecret reports whether b has the value of the key, or a trust record in any layer of JSON.
func hasSecret(b []byte) bool {
	return bytes.Contains(b, []byte(secretValue)) || bytes.Contains(bytes.ReplaceAll(b, []byte(`\`), nil), []byte(`"record":"`))
}

func filesWithSecrets(h *servertest.Host) []string {
	return slices.DeleteFunc(servertest.Files(h.Disk(), servertest.DataDir), func(name string) bool {
		b, _ := h.Disk().ReadFile(name)
		return !hasSecret(b)
	})
}

// The witness gets the membership in the response to its join, in a snapshot, and in entries.
func TestWitnessTokenBringsNoSecret(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		check(t, s.authority().AddToken(t.Context(), muster.NewToken(0)))
		check(t, s.authority().Rotate(t.Context()))
		check(t, s.authority().Retire(t.Context()))
		for _, h := range s.data {
			h.Kill()
			time.Sleep(3 * time.Second)
			s.write() // needs the witness
			start(t, h)
			c.WaitReady(h)
		}
		if files := filesWithSecrets(s.witness); len(files) > 0 {
			t.Errorf("the witness has secrets in %v", files)
		}
		if files := filesWithSecrets(s.data[0]); len(files) < 2 {
			t.Errorf("the test finds the secrets of a member with data only in %v", files)
		}
	})
}

func TestWitnessTokenWorksForOneDataDirectory(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		w, before := s.witness, s.members()
		w.ReplaceDisk(crashfs.New())
		start(t, w)
		time.Sleep(10 * time.Second)
		if why := fmt.Sprint(w.Server().Node().Why()); !strings.Contains(why, "one data directory") || !slices.Equal(s.members(), before) {
			t.Fatalf("with an empty disk, the witness says %v; the members are %v", why, s.members())
		}
		w.Stop()
		s.newToken()
		start(t, w)
		s.awaitVote()

		check(t, s.Leader().Server().Node().RemoveBelowFloor(t.Context(), w.Server().Status().Self.ID))
		eventually.True(t, "the witness learns of its removal", func() bool { return errors.Is(w.Err(), muster.ErrRemoved) })
		w.ReplaceDisk(crashfs.New())
		start(t, w)
		if time.Sleep(10 * time.Second); len(s.members()) != 2 {
			t.Errorf("the token of a removed witness has added a member: %v", s.members())
		}
		for _, token := range s.authority().Trust().Tokens {
			if token.Revoked != (token.Witness.Addr != "") {
				t.Errorf("the list has %+v", token)
			}
		}
	})
}

// Other members are told to rejoin with an empty directory and --join-only. That doesn't work with a used witness token.
func TestWitnessThatCannotContinueIsToldToGetANewToken(t *testing.T) {
	depth.Slow(t)
	faults := map[string]func(s *site, w *servertest.Host){
		"old disk": func(s *site, w *servertest.Host) {
			old := w.Disk().Kill()
			start(s.t, w)
			time.Sleep(10 * time.Second)
			w.ReplaceDisk(old)
		},
		"damaged state": func(s *site, w *servertest.Host) {
			check(s.t, w.Disk().WriteFile(servertest.DataDir+"/state", []byte("damaged")))
		},
		"removed": func(s *site, w *servertest.Host) {
			start(s.t, w)
			time.Sleep(10 * time.Second) // only a connected witness learns of its removal
			check(s.t, s.Leader().Server().Node().RemoveBelowFloor(s.t.Context(), w.Server().Status().Self.ID))
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				s := newSite(t, c)
				w := s.witness
				w.Stop()
				fault(s, w)
				if !w.HasProcess() {
					w.Launch()
				}
				eventually.True(t, "the witness stops", func() bool { return w.Err() != nil })
				if why := fmt.Sprint(s.Leader().Server().Node().Why()); strings.Contains(why, "JoinOnly") || strings.Contains(why, "join-only") {
					t.Errorf("the leader says: %s", why)
				}
				if err := w.Start(); err == nil || !strings.Contains(err.Error(), "the new token and an empty data directory") {
					t.Errorf("the next start: %v", err)
				}
				w.ReplaceDisk(crashfs.New())
				s.newToken()
				start(t, w)
				s.awaitVote()
			})
		})
	}
}

// A node that joins tries all its seeds with its cluster token. The witness must not advise using that token too.
func TestWitnessAmongTheSeedsOfANewMemberGivesNoAdvice(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s, h := newSite(t, c), c.Add()
		h.Config.Node.Token, h.Config.Node.Role = s.data[0].Config.Node.Token, cluster.ReadReplica
		start(t, h)
		c.WaitReady(h)
		if why := fmt.Sprint(s.witness.Server().Node().Why()); strings.Contains(why, "cluster token") {
			t.Errorf("the witness says %s", why)
		}
	})
}

// thief has the witness's token and data directory, and runs another program at the witness's address.
type thief struct {
	*transport.Transport
	keyring *trust.Keyring
	genuine wire.Hello
	hello   atomic.Pointer[wire.Hello]
	refusal atomic.Pointer[wire.Refusal]
	leaked  atomic.Bool
}

func (x *thief) Hello() wire.Hello { return *x.hello.Load() }

func (x *thief) Check(peer wire.Hello, inbound bool) *wire.Refusal {
	if inbound && peer.Purpose != wire.ForCallback {
		return x.refusal.Load()
	}
	return nil
}

func (x *thief) Control(context.Context, wire.Hello, wire.Request) wire.Response {
	return wire.Response{Probe: &wire.ProbeReply{Known: []string{"elsewhere:2380"}}}
}

func (x *thief) Messages(_ wire.Hello, b *wire.Batch) error {
	encoded, err := wire.AppendBatch(nil, b)
	x.note(encoded)
	return err
}

func (x *thief) Snapshot(context.Context, wire.Hello, net.Conn) { x.leaked.Store(true) }

func (x *thief) Question(_ context.Context, _ wire.Hello, question []byte) wire.Answer {
	x.note(question)
	return wire.Answer{Verdict: wire.Declined}
}

func (x *thief) Unreachable(cluster.NodeID)                    {}
func (x *thief) Refused(cluster.NodeID, string, *wire.Refusal) {}

func (x *thief) note(received []byte) {
	if hasSecret(received) {
		x.leaked.Store(true)
	}
}

// steal ends the witness, and starts a thief in its place.
func (s *site) steal() *thief {
	w := s.witness
	st := w.Server().Status()
	w.Kill()
	s.Net.Up(w.Name)
	dir, err := datadir.Open(servertest.DataDir, datadir.Options{FS: w.Disk(), Name: w.Name})
	check(s.t, err)
	id := dir.Identity()
	check(s.t, dir.Close())
	token, err := trust.ParseToken(w.Config.Node.Token)
	check(s.t, err)
	x := &thief{keyring: trust.NewKeyring(token, time.Hour), genuine: wire.Hello{
		Protocol: wire.MinProtocol, MaxProtocol: wire.MaxProtocol, Cluster: st.Cluster, ClusterID: st.ClusterID,
		Self:  wire.Identity{Incarnation: id.Incarnation, NodeID: st.Self.ID, Name: w.Name, PeerAddr: w.PeerAddr()},
		Epoch: id.Epoch, Boots: id.Boots, Stage: wire.InCluster,
		Features: append(slices.Clone(wire.LibraryFeatures), wire.FeatureToken),
	}}
	x.keyring.SetExclusive()
	x.hello.Store(&x.genuine)
	l, err := s.Net.Node(w.Name).Listen(w.PeerAddr())
	check(s.t, err)
	x.Transport = transport.New(transport.Config{Network: s.Net.Node(w.Name), Listeners: []net.Listener{l}, Handler: x, Keyring: x.keyring})
	s.t.Cleanup(func() { x.Close() })
	x.Start()
	return x
}

// lies returns the Hellos that a thief tries. leader is the member that it poses as.
func (x *thief) lies(leader cluster.Member) (out []wire.Hello) {
	log := wire.LogSummary{Commit: 1 << 20, Spans: []wire.TermSpan{{First: 1, Last: 1 << 20, Term: 1}}}
	fresh := cluster.Incarnation{1, 2, 3, 4, 5, 6, 7, 8, 9}
	for _, edit := range []func(*wire.Hello){
		func(*wire.Hello) {},
		func(h *wire.Hello) { h.Generation = 7 },
		func(h *wire.Hello) { h.Log = log },
		func(h *wire.Hello) { h.Diverged = wire.Divergence{{ID: h.Self.NodeID, Log: log}} },
		func(h *wire.Hello) {
			h.Duplicate = &wire.Duplicate{Founder: leader.Name, Cluster: cluster.ClusterID{1}}
		},
		func(h *wire.Hello) { h.ClusterID = cluster.ClusterID{1} },
		func(h *wire.Hello) { h.Self.Name, h.Self.PeerAddr, h.Self.Zone = "other", "elsewhere:2380", "other" },
		func(h *wire.Hello) { h.Self.Incarnation, h.Self.NodeID = leader.Incarnation, leader.ID },
		func(h *wire.Hello) { h.Self.Incarnation, h.Self.NodeID = fresh, fresh.NodeID() },
		func(h *wire.Hello) {
			h.Self.Incarnation, h.Self.NodeID, h.Stage, h.ClusterID = fresh, fresh.NodeID(), wire.Blank, cluster.ClusterID{}
		},
	} {
		h := x.genuine
		edit(&h)
		out = append(out, h)
	}
	return out
}

// tryAll sends the member m every kind of request, and returns how many got a response.
func (x *thief) tryAll(ctx context.Context, m, other cluster.Member) (responses int) {
	self := x.Hello().Self
	added := cluster.Incarnation{9, 9, 9, 9, 9, 9, 9, 9, 9}
	node := wire.Identity{Incarnation: added, NodeID: added.NodeID(), Name: "added", PeerAddr: self.PeerAddr}
	remove := []wire.Step{{Op: wire.OpRemove, Member: other, BelowFloor: true}}
	for _, req := range []wire.Request{
		{Probe: &wire.Probe{}},
		{Reach: &wire.Reach{}},
		{Hash: &wire.StateHash{Index: 1, Sum: 1}},
		{Require: &wire.Require{Feature: wire.FeatureRecoveryCommand}},
		{Join: &wire.Join{Self: self, Cluster: "muster"}},
		{Join: &wire.Join{Self: node, Cluster: "muster", Forwarded: true}},
		{Change: &wire.Change{Request: "remove", Steps: remove}},
		{Change: &wire.Change{Request: "doubt-" + self.NodeID.String() + "-1", Steps: remove}},
		{Change: &wire.Change{Request: "add", Steps: []wire.Step{{Op: wire.OpAdd, Member: node.Member(cluster.Learner)}}}},
		{Change: &wire.Change{Request: "transfer", Steps: []wire.Step{{Op: wire.OpTransfer, Member: other}}}},
		{Change: &wire.Change{Request: "policy", Policy: map[string]string{"min-copies": "2"}}},
		{Probe: &wire.Probe{}, Change: &wire.Change{Request: "keyring", Keyring: &wire.KeyringUpdate{Version: 3}}},
	} {
		if resp, _, err := x.Call(ctx, m.PeerAddr, 0, req); err == nil {
			encoded, _ := json.Marshal(resp) // never fails
			x.note(encoded)
			responses++
		}
	}
	if conn, err := x.OpenFetch(ctx, m.PeerAddr); err == nil {
		conn.Close()
		x.leaked.Store(true)
	}
	return responses
}

func TestStolenWitnessCanOnlyVote(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		ctx, members, before := t.Context(), s.members(), s.Leader().Server().Status()
		trusted := s.authority().Trust()
		x := s.steal()
		a, b := s.data[0].Server().Status().Self, s.data[1].Server().Status().Self

		for i, hello := range x.lies(before.Self) {
			x.hello.Store(&hello)
			if n := x.tryAll(ctx, a, b) + x.tryAll(ctx, b, a); i == 0 && n == 0 {
				t.Fatal("the test doesn't reach the members as the witness")
			}
		}
		x.hello.Store(&x.genuine)
		for _, code := range []wire.RefusalCode{wire.RefusedRemoved, wire.RefusedRolledBack, wire.RefusedOldGeneration, wire.RefusedDiverged} {
			x.refusal.Store(&wire.Refusal{Code: code, Generation: 7, From: x.genuine.Self, Member: before.ClusterID})
			x.SetPeers(map[cluster.NodeID]string{a.ID: a.PeerAddr, b.ID: b.PeerAddr})
			time.Sleep(3 * time.Second)
			x.SetPeers(nil) // closes the members' connections
		}
		x.refusal.Store(nil)
		x.SetPeers(map[cluster.NodeID]string{a.ID: a.PeerAddr, b.ID: b.PeerAddr})
		for _, m := range []cluster.Member{a, b} {
			for typ := range 256 {
				if answer, _, err := x.Ask(ctx, m.ID, []byte{byte(typ)}); err != nil || answer.Verdict == wire.Answered {
					t.Fatalf("a request of the type %d: %+v, %v", typ, answer, err)
				}
			}
			if conn, err := x.OpenSnapshot(ctx, m.ID); err == nil {
				conn.Close()
				t.Errorf("%s accepts a snapshot", m.Name)
			}
			from, to := new(uint64(x.genuine.Self.NodeID)), new(uint64(m.ID))
			batch := &wire.Batch{Forwards: []wire.Forward{
				{Term: before.Term, First: wire.RequestID{Origin: x.genuine.Self.NodeID, Seq: 1}, Cmds: [][]byte{{1}}},
			}}
			for typ := range raftpb.MessageType_name {
				for _, term := range []uint64{0, before.Term, math.MaxUint64} {
					batch.Raft = append(batch.Raft, &raftpb.Message{
						Type: raftpb.MessageType(typ).Enum(), From: from, To: to, Term: new(term), Index: new(uint64(1 << 20)),
					})
				}
			}
			x.Send(m.ID, batch)
		}
		time.Sleep(2 * time.Second)
		s.write()
		check(t, s.authority().AddToken(ctx, muster.NewToken(0)))
		time.Sleep(time.Second)

		if x.leaked.Load() {
			t.Error("the thief has received a secret")
		}
		if got := s.authority().Trust(); got.Version != trusted.Version+1 {
			t.Errorf("the trust record has gone from version %d to %d", trusted.Version, got.Version)
		}
		for _, h := range s.data {
			if h.Server() == nil {
				t.Fatalf("%s has ended: %v", h.Name, h.Err())
			}
			st := h.Server().Status()
			if st.Term != before.Term || st.Leader != before.Leader || !reflect.DeepEqual(st.Policy, before.Policy) ||
				!slices.Equal(s.members(), members) {
				t.Errorf("the status of %s is %+v; it was %+v", h.Name, st, before)
			}
		}
	})
}

func TestStolenWitnessCannotFillTheLog(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		x, leader, applied := s.steal(), s.Leader().Server().Status().Self, 0
		for i := range 20 {
			change := wire.Change{Request: fmt.Sprintf("doubt-%s-%d", x.genuine.Self.NodeID, i)}
			resp, _, err := x.Call(t.Context(), leader.PeerAddr, leader.ID, wire.Request{Change: &change})
			if err == nil && resp.Change.Status == wire.ChangeApplied {
				applied++
			}
			time.Sleep(time.Second)
		}
		if applied != 1 {
			t.Errorf("the witness has added %d entries, want 1", applied)
		}
	})
}

func TestMembersAcceptAWitnessTokenOnNeitherPort(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		s := newSite(t, c)
		ctx, token, x := t.Context(), s.witness.Config.Node.Token, s.steal()
		config, err := private.TokenTLS(token)
		check(t, err)
		config.VerifyConnection = nil
		own, err := x.keyring.NodeSource(x.keyring.Own().ID(), x.genuine.Self.Incarnation)(x509.ExtKeyUsageClientAuth)
		check(t, err)
		for _, h := range s.data {
			for _, serverName := range []string{config.ServerName, h.Name} {
				config := config.Clone()
				config.ServerName = serverName
				if body, err := servertest.Get(ctx, c.HTTP(config), "https://"+h.ClientAddr()+"/v1/status"); err == nil {
					t.Errorf("the client port of %s responds with %s", h.Name, body)
				}
			}
			proof, err := private.ProveToken(token, []byte(http.MethodPost))
			if check(t, err); private.AuthorityOf(h.Server().Node().Authority()).ProvenToken([]byte(http.MethodPost), proof) != "" {
				t.Errorf("%s accepts a proof of the witness token", h.Name)
			}

			raw, err := c.Net.Node(s.witness.Name).Dial(ctx, h.PeerAddr())
			check(t, err)
			conn := tls.Client(raw, &tls.Config{
				InsecureSkipVerify: true, //nolint:gosec // the test checks the server's side
				Certificates:       []tls.Certificate{own.Certificate},
				NextProtos:         []string{"muster/issuer/" + x.keyring.Own().ID(), "muster/refused/only-witness"},
			})
			hello := x.genuine
			hello.Purpose = wire.ForControl
			check(t, wire.WriteJSON(conn, wire.KindHello, hello))
			if _, err := wire.ReadOpening(conn); err == nil || errors.Is(err, io.EOF) {
				t.Errorf("the peer port of %s doesn't refuse the token: %v", h.Name, err)
			}
			raw.Close()
		}
	})
}
