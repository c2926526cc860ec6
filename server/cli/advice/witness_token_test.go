package advice

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/pem"
	"os"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/pki"
)

// witnessTokenAdvice is the advice about witnesses in a cluster with a cluster token. n3 is the witness.
var witnessTokenAdvice = []adviceCase{
	{"TwoVoters", "n1", withToken("n1 n2"), steps{"a token from `muster token witness`": joinsAsWitness("n5")}},
	{"NeedsMember", "n1", func(w *world) { withToken("n1")(w); w.join("n2", "--token="+w.token("n1")) }, steps{
		"a token from `muster token witness`": joinsAsWitness("n5"),
	}},
	{"WitnessHasSecrets", "n1", func(w *world) { w.set("n3", "--witness"); withToken(three)(w) }, steps{
		"muster remove": endSecrets,
	}},
	{"WitnessHadSecrets", "n1", func(w *world) {
		w.set("n3", "--witness")
		withToken(three)(w)
		w.awaitAdvice("WitnessHasSecrets")
		w.stop("n3")
		w.retry("n1", "remove n3 --below-floor")
	}, steps{"muster token create": func(w *world) {
		oldID, token := w.tokenID("n1"), printedToken(w.follow("n1", "muster token create"))
		for _, name := range []string{"n1", "n2"} {
			w.join(name, "--token="+token)
		}
		w.run("n1", "token revoke "+oldID)
		w.awaitAdvice("WitnessHadSecrets") // the authority is left
		w.follow("n1", "muster cert rotate")
		w.follow("n1", "muster cert retire")
	}}},
	{"WitnessNotJoined", "n1", func(w *world) { withToken("n1 n2")(w); w.issueWitnessToken("n3") }, steps{
		"start it there with that token": starts("n3"),
		"muster token revoke":            nil,
	}},
	{"WitnessNotJoined", "n1", unreachableWitness, steps{"open that port": repairsNetwork}},
	{"WitnessTokenUnused", "n1", func(w *world) {
		withWitnessToken(w)
		w.run("n1", "token witness n3 n3:2380")
	}, steps{"muster token revoke": nil}},
	{"WitnessTokenUnused", "n1", func(w *world) { withWitnessToken(w); w.issueWitnessToken("n3") }, steps{
		"start it with the later token": func(w *world) { w.startEmpty("n3"); w.awaitVote("n3") },
	}},
	{"WitnessNotJoined", "n1", func(w *world) { withWitnessToken(w); w.stop("n3"); w.issueWitnessToken("n3") }, steps{
		"and an empty data directory": func(w *world) { w.startEmpty("n3"); w.awaitVote("n3") },
	}},
	{"WitnessNotDialled", "n3", unreachableWitness, steps{"check that n3:2380 leads to": repairsNetwork}},
	{"WitnessNotDialled", "n3", func(w *world) { withWitnessToken(w); w.start("n3", "--peer-listen=n3:2381") }, steps{
		"check that n3:2380 leads to": starts("n3", "--peer-listen=n3:2380"),
	}},
	{"WitnessNotDialled", "n3", func(w *world) {
		withWitnessToken(w)
		w.stop("n3")
		w.retry("n1", "remove n3 --below-floor")
		w.start("n3")
	}, steps{"If the witness was removed": replaceWitness}},
	{"WitnessNotDialled", "n3", func(w *world) {
		withWitnessToken(w)
		w.stop(three)
		w.run("n1", "recover force-new --yes --data-dir "+w.path("n1"))
		w.start("n1")
		w.rejoin("n2")
		w.retry("n1", "put a b") // until n1 has applied the recovery, it dials n3, which then stops with old_generation
		w.start("n3")
	}, steps{"the cluster was re-formed": replaceWitness}},
	// The members dialled the witness after its disk was wiped, and stopped dialling when it was removed.
	{"WitnessNotDialled", "n3", func(w *world) {
		withWitnessToken(w)
		w.startEmpty("n3")
		w.awaitAdvice("RefusedWitness")
		w.retry("n1", "remove n3 --below-floor")
	}, steps{"If the witness was removed": replaceWitness}},
	{"WitnessTokenRevoked PeerRefuses", "n1", func(w *world) {
		withWitnessToken(w)
		w.run("n1", "token revoke "+w.tokenID("n3"))
	}, steps{"run `muster token witness`": replaceWitness}},
	{"RefusedWitness", "n3", func(w *world) { withWitnessToken(w); w.startEmpty("n3") }, steps{
		"run `muster token witness`": replaceWitness,
	}},
	{"RefusedWitness", "n1", func(w *world) { withWitnessToken(w); w.startEmpty("n3") }, steps{
		"run `muster token witness`": replaceWitness,
	}},
}

// token returns the cluster token or witness token of a host, or "".
func (w *world) token(name string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if h := w.hosts[name]; h != nil {
		return strings.TrimPrefix(h.flags["--token"], "--token=")
	}
	return ""
}

func (w *world) tokenID(name string) string {
	info, err := muster.ParseToken(w.token(name))
	w.check(err)
	return info.ID
}

// clientTLS returns the configuration for a client that authenticates with the host's own token. It returns nil if the client
// port speaks plain text, as it does with etcd's flags.
func (w *world) clientTLS(name string) *tls.Config {
	if w.token(name) == "" || w.variant.etcdFlags {
		return nil
	}
	config, err := private.TokenTLS(w.token(name))
	w.check(err)
	return config
}

// withToken founds a cluster with a cluster token.
func withToken(hosts string) func(*world) {
	return func(w *world) { w.found(hosts, "--token="+muster.NewToken(0)) }
}

func withWitnessToken(w *world) {
	withToken("n1 n2")(w)
	joinsAsWitness("n3")(w)
}

func unreachableWitness(w *world) {
	withToken("n1 n2")(w)
	w.block("n1", "n3")
	w.block("n2", "n3")
	w.issueWitnessToken("n3")
	w.start("n3")
}

// printedToken returns the token in the output of a command.
func printedToken(out string) string {
	return strings.Fields(out[strings.Index(out, trust.TokenPrefix):])[0]
}

// issueWitnessToken gives a host a new witness token for its later starts.
func (w *world) issueWitnessToken(name string) {
	var out string
	w.until("n1 issues a witness token", func() bool {
		var err error
		out, err = w.try("n1", "token witness "+name+" "+mustertest.Addr(name))
		return err == nil
	})
	w.setWitnessToken(name, out)
}

// setWitnessToken gives a host the witness token in out, in place of its other flags for joining.
func (w *world) setWitnessToken(name, out string) {
	w.set(name, "--token="+printedToken(out), "--witness=", "--role=")
	if !w.variant.etcdFlags { // with etcd's flags, a node without seeds would found a cluster
		w.set(name, "--seeds=", "--join-only=")
	}
}

func joinsAsWitness(name string) func(*world) {
	return func(w *world) { w.issueWitnessToken(name); w.start(name); w.awaitVote(name) }
}

func replaceWitness(w *world) {
	w.issueWitnessToken("n3")
	w.startEmpty("n3")
	w.awaitVote("n3")
}

func (w *world) awaitVote(name string) {
	w.until(name+" is one of three voters", func() bool {
		s := w.status(name)
		return s.Self.Role == cluster.Voter && len(s.Members) == 3 && !s.Joint
	})
	time.Sleep(3 * time.Second)
}

// endSecrets takes all steps of the advice WitnessHasSecrets. Before them, the witness's token and keyring open both
// ports of each member. Afterwards they open none, and the cluster's own client certificate still works.
func endSecrets(w *world) {
	app := "app --dir " + w.root
	w.run("n1", "cert client "+app)
	w.stop("n3")
	oldID, uses := w.tokenID("n3"), w.secretsOf("n3")
	w.start("n3")
	expect := func(works bool) {
		for what, use := range uses {
			for _, name := range []string{"n1", "n2"} {
				if err := use(name); works != (err == nil) {
					w.t.Fatalf("%s of %s: got the error %v; should work: %v", what, name, err, works)
				}
			}
		}
	}
	expect(true)

	w.follow("n1", "muster remove")
	w.stop("n3")
	w.check(os.RemoveAll(w.path("n3")))
	token := printedToken(w.follow("n1", "muster token create"))
	for _, name := range []string{"n1", "n2"} {
		w.join(name, "--token="+token)
	}
	w.run("n1", "token revoke "+oldID)
	w.follow("n1", "muster cert rotate")
	if !w.variant.etcdFlags {
		w.run("n1", "cert renew "+app)
	}
	if _, err := w.try("n1", "cert retire"); err != nil { // the cluster has listed the certificate of secretsOf
		w.advice += err.Error()
		w.follow("n1", "muster cert retire --force")
	}
	w.setWitnessToken("n3", w.follow("n1", "muster token witness"))
	w.start("n3")
	w.awaitVote("n3")

	expect(false)
	if !w.variant.etcdFlags {
		w.run("n2", "cert renew "+app)
	}
}

// secretsOf reads the token and the keyring of a stopped host. It returns functions that use them at a port of a member.
func (w *world) secretsOf(name string) map[string]func(at string) error {
	token, err := trust.ParseToken(w.token(name))
	w.check(err)
	dir, err := datadir.Open(w.path(name), datadir.Options{Name: name})
	w.check(err)
	var stored trust.Stored
	_, err = dir.LoadKeyring(&stored)
	w.check(err)
	w.check(dir.Close())
	// With a token that the cluster doesn't know, only the keyring can let this node in.
	unknown, err := trust.ParseToken(muster.NewToken(0))
	w.check(err)
	keyring := trust.NewKeyring(unknown, time.Hour)
	w.check(keyring.Load(stored))

	uses := map[string]func(string) error{
		"the token at the peer port":   w.probeWith(trust.NewKeyring(token, time.Hour)),
		"the keyring at the peer port": w.probeWith(keyring),
	}
	if config := w.clientTLS(name); config != nil {
		uses["the token at the client port"] = w.readWith(config)
		uses["the keyring at the client port"] = w.readWith(w.rootCertificate(keyring))
	}
	return uses
}

// probeWith returns a function that sends a probe to a peer port, as a new node with the given keyring.
func (w *world) probeWith(keyring *trust.Keyring) func(at string) error {
	keyring.SetExclusive()
	return func(at string) error {
		id := cluster.Incarnation{0: 1}
		s := &stranger{self: wire.Identity{Incarnation: id, NodeID: id.NodeID(), Name: "m1", PeerAddr: mustertest.Addr("m1")}}
		s.hello = func(h *wire.Hello) { h.Features = append(cluster.Features{wire.FeatureToken}, wire.LibraryFeatures...) }
		s.tr = transport.New(transport.Config{Network: w.net.Node("m1"), Handler: s, Keyring: keyring})
		s.tr.Start()
		defer s.tr.Close()
		_, _, err := s.tr.Call(w.t.Context(), mustertest.Addr(at), 0, wire.Request{Probe: &wire.Probe{}})
		return err
	}
}

// readWith returns a function that asks a client port for the status.
func (w *world) readWith(config *tls.Config) func(at string) error {
	return func(at string) error {
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		_, err := (&admin.Client{Addr: "https://" + at + ":2379", Do: w.kit.HTTP(config).Do}).Status(ctx)
		return err
	}
}

// rootCertificate signs a client certificate for root with a copy of the keyring.
func (w *world) rootCertificate(keyring *trust.Keyring) *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	w.check(err)
	cert := tls.Certificate{PrivateKey: key}
	_, _, err = keyring.Edit(func(r *trust.Record) (bool, error) {
		chain, err := r.Issue(key.Public(), pki.Terms{User: "root", TTL: 24 * time.Hour}, pki.Origin{}, time.Time{}, time.Now())
		for block, rest := pem.Decode(chain); block != nil; block, rest = pem.Decode(rest) {
			cert.Certificate = append(cert.Certificate, block.Bytes)
		}
		return false, err
	})
	w.check(err)
	// The client verifies nothing and always sends its certificate, so that an error is the member's refusal.
	return &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
	}
}
