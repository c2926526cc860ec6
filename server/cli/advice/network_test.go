package advice

import (
	"crypto/x509"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/mustertest"
)

var networkAdvice = []adviceCase{
	{"NoQuorumReachable", "n1", down("n2 n3"), steps{
		"start 1 of the missing members": starts("n2"),
		recoverQuorum:                    recovers,
	}},
	{"NoQuorumReachable", "n3", func(w *world) { w.found(three); w.cut("n3", "n1 n2") }, steps{
		"repair the network": repairsNetwork,
	}},
	{"NoQuorumReachable", "n1", func(w *world) {
		w.found("n1 n2")
		w.stop("n1 n2")
		w.start("n1", "--peer-listen=n1:2381")
		w.start("n2", "--peer-listen=n2:2381")
	}, steps{"restart this node with those in --seeds": starts("n1", "--seeds=n2:2381")}},
	{"NoQuorumReachableLost OtherNodeThereNoLeader", "n1", twoWiped, steps{
		"start the members with them": startsOld("n2 n3"),
		recoverQuorum:                 recovers,
	}},
	{"NoQuorumReachableLost", "n1", func(w *world) { w.found("n1 n2"); w.startEmpty("n2") }, steps{
		recoverQuorum: recovers,
	}},
	{"NoQuorumReachableNetwork", "n3", func(w *world) { w.found(three); w.cut("n3", "n1"); w.block("n3", "n2") }, steps{
		"repair the network": repairsNetwork,
	}},
	{"NoQuorumReachableRefused PeerRefuses RefusedCluster", "n3", func(w *world) {
		w.found(three)
		w.start("n3", "--cluster=other")
	}, steps{"the same --cluster": starts("n3", "--cluster=")}},
	{"NoLeader", "n2", func(w *world) { w.found(three); w.start(three) }, steps{"wait": nil}},
	{"NoLeaderStuck", "n3", func(w *world) { w.found(three); w.block("n2", "n3"); w.stop("n1") }, steps{
		"repair the connections": repairsNetwork,
	}},
	{"LeaderNotHeard", "n3", func(w *world) { w.found(three); w.block("n1", "n3") }, steps{
		"repair the network from n1 to n3": repairsNetwork,
	}},
	{"PeerUnreachable", "n2", down("n3"), steps{"start it": starts("n3")}},
	{"LinkDown PeerUnreachableRuns", "n2", func(w *world) { w.found(three); w.cut("n2", "n3") }, steps{
		"repair the network between n2 and n3": repairsNetwork,
	}},
	{"OneWayLink OneWayLinkSilent OneWayLinkMembers", "n1", func(w *world) { w.found(three); w.block("n2", "n3") }, steps{
		"repair the network from n2 to n3": repairsNetwork,
	}},
	{"PeerJoining", "n1", mockMember(func(h *wire.Hello) { h.ClusterID, h.Stage = cluster.ClusterID{}, wire.Blank }, ""), steps{
		"wait": starts("n3"),
	}},
	{"PeerMoving", "n1", mockMember(nil, wire.RefusedMoving), steps{"runs at one address only": starts("n3")}},
	{"ClockSkew", "n1", mockMember(func(h *wire.Hello) { h.Now = time.Now().Add(time.Minute).UnixMilli() }, ""), steps{
		"synchronize the clocks": starts("n3"),
	}},
}

var connectionAdvice = []adviceCase{
	{"PeerRefused RefusedToken", "n1", func(w *world) { w.found("n1", w.tokenFlag()); w.start("n4") }, steps{
		"the same join token": func(w *world) { w.start("n4", w.tokenFlag()) },
	}},
	{"OtherNodeThere", "n1", func(w *world) { w.found(three); w.startEmpty("n3", "--name=n9") }, steps{
		"muster remove": func(w *world) { w.stop("n3"); w.join("n4"); w.follow("n1", "muster remove") },
	}},
	{"OtherNodeThere", "n1", func(w *world) { w.found(three); w.block("n3", "n1 n2"); w.startEmpty("n3") }, steps{
		"start n3 again with its data directory": func(w *world) { w.startOld("n3"); w.repairNetwork() },
		"a new node with the same name":          repairsNetwork,
	}},
	// n1 must not be told to re-form a cluster that works without it.
	{"OtherNodeThereMember NoQuorumReachable", "n1", func(w *world) {
		withStandby(w)
		w.stop("n1")
		w.retry("n4", "remove n1")
		for _, name := range []string{"n2", "n3"} {
			w.rejoin(name)
			w.until(name+" votes", func() bool { return w.status(name).Self.Role == cluster.Voter })
		}
		w.cut("n1", "n4")
		w.start("n1", "--seeds=")
	}, steps{"start this node with an empty": func(w *world) { w.rejoin("n1"); w.repairNetwork() }}},
	{"OtherNodeThereReturned", "n1", func(w *world) {
		w.found(three)
		w.run("n1", "pause")
		w.startEmpty("n3")
		w.ready("n3")
		w.startOld("n3")
	}, steps{"muster remove": nil}},
	{"RemovedKnocks RefusedRemoved", "n1", removedWhileDown, steps{
		"an empty data directory and --join-only": rejoins("n4"),
		"stop n4": func(w *world) { w.stop("n4"); time.Sleep(5 * time.Minute) },
	}},
	{"Removed", "n4", removedWhileDown, steps{"an empty data directory and --join-only": rejoins("n4")}},
	{"RolledBackStopped RefusedRolledBack", "n1", func(w *world) {
		w.found("n1") // with --single, which would found a second cluster on an empty directory
		w.join("n2 n3")
		w.stop("n1")
		w.copy("n1", "n1.old")
		w.join("n1")
		w.startOld("n1")
	}, steps{"start n1 with an empty data directory and --join-only": rejoins("n1")}},
	{"PeerRolledBack", "n1", mockMember(func(h *wire.Hello) { h.Boots = []string{"another start"} }, ""), steps{
		"start n3 with an empty data directory and --join-only": rejoins("n3"),
	}},
	{"RefusedCopy", "n3", func(w *world) { w.identities("n2"); w.copy("n2", "n3"); oddFounder("--name=n2")(w) }, steps{
		"stop the copy": startsEmpty("n3", "--name=n3"),
	}},
	{"OldGeneration RefusedOldGeneration", "n2", reformedAt("n1"), steps{"start n2 with an empty": rejoins("n2")}},
	{"PeerRefused RefusedOldGeneration", "n1", reformedAt("n1"), steps{"start n2 with an empty": rejoins("n2")}},
	{"RefusedGenerationConflict", "n1", reformedAt("n1 n2"), steps{"keep one of the two clusters": rejoins("n2")}},
	{"RefusedNewGeneration", "n1", mockMember(nil, wire.RefusedNewGeneration), steps{"start n3 with an empty": rejoins("n3")}},
	{"RefusedClusterID", "n1", mockMember(nil, wire.RefusedClusterID), steps{"an empty data directory": rejoins("n3")}},
	{"RefusedProtocol", "n1", mockMember(func(h *wire.Hello) { h.Protocol = 99 }, ""), steps{"one release at a time": starts("n3")}},
	{"RefusedIncarnation", "n1", mockMember(nil, wire.RefusedIncarnation), steps{"start it with an empty": rejoins("n3")}},
	{"RefusedUnknown", "n1", mockMember(nil, wire.RefusedUnknown), steps{"the seeds of this cluster": starts("n3")}},
	{"defaultFix", "n1", mockMember(nil, wire.RefusedMalformed), steps{"run the same release": starts("n3")}},
	{"RefusedBusy", "n1", mockMember(nil, wire.RefusedBusy), steps{"wait": starts("n3")}},
	{"RefusedNotMe", "n3", func(w *world) {
		w.found("n1 n2 n3")
		w.startEmpty("n3", "--single", "--seeds=", "--name=other") // under the name n3, the node would join
	}, steps{"which expects another node": startsOld("n3", "--name=n3")}},

	{"TLSCertificateExpired", "n4", joinWithTLS(-time.Hour, time.Second), steps{"renew the certificate": renewCertificate}},
	{"TLSNotYetValid", "n4", joinWithTLS(15*time.Second, time.Hour), steps{"wait": nil, "another certificate": renewCertificate}},
	{"TLSCertificateRefused", "n4", joinWithTLS(-time.Hour, time.Hour, x509.ExtKeyUsageServerAuth), steps{
		"serverAuth and clientAuth": renewCertificate,
	}},
	{"TLSFiles", "n4", func(w *world) { joinWithTLS(-time.Hour, time.Hour)(w); w.file("n4.crt", "no certificate") }, steps{
		"fix the files": renewCertificate,
	}},
	{"TLSUnknownAuthority", "n4", func(w *world) {
		joinWithTLS(-time.Hour, time.Hour)(w)
		testcert.New(w.t, "other").Renew(w.keyPair("n4"), "n4", -time.Hour, time.Hour)
	}, steps{"certificates of the same authority": renewCertificate}},
	{"TLSExpected", "n4", func(w *world) { w.found("n1", "--peer-auto-tls"); w.start("n4") }, steps{
		"all with --peer-auto-tls": starts("n4", "--peer-auto-tls"),
		"all without":              starts("n1", "--peer-auto-tls="),
	}},
}

// TestAdviceInEachPartition blocks each subset of the connections between three running members.
// No member may then advise giving up a member that it knows to be running, or a step that
// needs a leader if there is none.
func TestAdviceInEachPartition(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	links := [][2]string{{"n1", "n2"}, {"n2", "n1"}, {"n1", "n3"}, {"n3", "n1"}, {"n2", "n3"}, {"n3", "n2"}}
	inWorld(t, func(w *world) {
		w.found(three)
		for subset := 1; subset < 1<<len(links); subset += depth.Pick(5, 1) {
			open := map[[2]string]bool{}
			for i, l := range links {
				if open[l] = subset>>i&1 == 0; !open[l] {
					w.block(l[0], l[1])
				}
			}
			time.Sleep(8 * time.Second)
			for _, at := range w.running() {
				checkAdviceInPartition(w, at, open)
			}
			w.repairNetwork()
			w.until("all links work", func() bool { return len(w.why("n1")) == 0 })
			w.retry("n1", "transfer n1")
		}
	})
}

func checkAdviceInPartition(w *world, at string, open map[[2]string]bool) {
	var forbidden []string
	for l, works := range open {
		asked := func(name string) bool { return name == at || open[[2]string{at, name}] }
		if works && (asked(l[0]) || asked(l[1])) {
			forbidden = append(forbidden, "muster remove "+l[0], "muster remove "+l[1], "muster recover")
		}
	}
	if w.status("n1").Leader|w.status("n2").Leader|w.status("n3").Leader == 0 {
		forbidden = append(forbidden, "muster remove", "add a member")
	}
	repair := false
	for _, r := range w.why(at) {
		repair = repair || strings.Contains(r.WayOut, "repair the network")
		for _, words := range forbidden {
			if strings.Contains(r.WayOut, words) {
				w.t.Errorf("with the links %v, %s shows %s: %s", open, at, r.Code, r.WayOut)
			}
		}
	}
	if !repair {
		w.t.Errorf("with the links %v, %s does not advise repairing the network", open, at)
	}
}

// down founds a cluster of three and stops some of its members.
func down(hosts string) func(*world) {
	return func(w *world) { w.found(three); w.stop(hosts); time.Sleep(4 * time.Second) }
}

func twoWiped(w *world) {
	down("n2 n3")(w)
	w.startEmpty("n2 n3")
}

// reformAtN1 follows the advice to re-form the cluster, with n1 as the survivor.
func reformAtN1(w *world) {
	w.stop(three)
	w.follow("n1", "muster recover force-new")
	w.start("n1")
	w.rejoin("n2")
}

// reformedAt re-forms a cluster of n1 and n2 at each of the hosts, and starts both members.
func reformedAt(hosts string) func(*world) {
	return func(w *world) {
		w.found("n1 n2")
		w.stop("n1 n2")
		for name := range strings.FieldsSeq(hosts) {
			w.run(name, "recover force-new --yes --data-dir "+w.path(name))
		}
		w.join("n1")
		w.start("n2")
	}
}

func removedWhileDown(w *world) {
	if w.variant.etcdFlags { // n4 votes, so the quorum needs more members
		w.found(three)
	} else {
		w.found("n1")
	}
	w.join("n4")
	w.stop("n4")
	w.run("n1", "remove n4")
	time.Sleep(10 * time.Second)
	w.start("n4")
}

// mock puts a mock on a host, until the host's server is started. Mocks stand for what can't
// run in this process, such as another release or another clock. See [stranger] for the
// arguments.
func (w *world) mock(name string, hello func(*wire.Hello), refuses func(wire.Hello) *wire.Refusal) *stranger {
	w.stop(name)
	w.net.Up(name)
	s := &stranger{self: w.identities(name)[0], hello: hello, refuses: refuses}
	l, err := w.net.Node(name).Listen(s.self.PeerAddr)
	w.check(err)
	s.tr = transport.New(transport.Config{Network: w.net.Node(name), Listeners: []net.Listener{l}, Handler: s})
	s.tr.Start()
	w.host(name).mock = s
	return s
}

// admit makes n1 add a mock to its cluster.
func (w *world) admit(s *stranger) {
	w.until(s.self.Name+" is added", func() bool { return s.join(w.t.Context()) })
}

// mockMember founds a cluster of three and replaces n3 by a mock with its identity. change,
// if not nil, changes the mock's Hello. With a code, the mock refuses all connections.
func mockMember(change func(*wire.Hello), code wire.RefusalCode) func(*world) {
	return func(w *world) {
		w.found(three)
		probe := wire.Request{Probe: &wire.Probe{}}
		_, hello, err := w.mock("m1", nil, nil).tr.Call(w.t.Context(), mustertest.Addr("n3"), 0, probe)
		w.check(err)
		hello.Now = 0
		w.mock("n3", func(h *wire.Hello) {
			if *h = hello; change != nil {
				change(h)
			}
		}, func(wire.Hello) *wire.Refusal {
			if code == "" {
				return nil
			}
			return &wire.Refusal{Code: code, Reason: fmt.Sprint("refused with ", code), From: hello.Self}
		})
	}
}

func (w *world) keyPair(name string) testcert.Pair {
	return testcert.Pair{Cert: w.path(name + ".crt"), Key: w.path(name + ".key")}
}

// joinWithTLS makes n4 join n1 with a certificate that has the given validity and usages. n4
// gets that certificate after its start, and has not connected yet when the function returns.
func joinWithTLS(from, to time.Duration, usages ...x509.ExtKeyUsage) func(*world) {
	return func(w *world) {
		w.ca = testcert.New(w.t, "ca")
		for _, name := range []string{"n1", "n4"} {
			p := w.keyPair(name)
			w.ca.Renew(p, name, -time.Hour, time.Hour)
			w.set(name, "--peer-tls-cert="+p.Cert, "--peer-tls-key="+p.Key, "--peer-tls-ca="+w.ca.File)
		}
		w.found("n1")
		w.cut("n1", "n4")
		w.start("n4")
		w.ca.Renew(w.keyPair("n4"), "n4", from, to, usages...)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		w.repairNetwork()
	}
}

func renewCertificate(w *world) { w.ca.Renew(w.keyPair("n4"), "n4", -time.Hour, time.Hour) }
