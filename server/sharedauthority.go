package server

import (
	"crypto/x509"
	"net"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/wording"
)

// This file protects the peer port if the CA that signs members' certificates also signs those of clients. A valid
// certificate then doesn't show that a node belongs to the cluster.

var errUserCertificate error = wording.Error("it belongs to a user, and the same authority signs for clients and members; " +
	"if it is a member's certificate, list the members' names in {--peer-cert-allowed-cn}")

// guardSharedAuthority keeps clients off the peer port if one CA signs both client and member certificates. It adds two
// restrictions to node.PeerTLS. First, as long as reading the store requires credentials, a new node needs an
// operator's approval to join. Second, the certificates of users without the root role are refused, so that those users
// can't pose as existing members.
func (c *Config) guardSharedAuthority(node *muster.Config, store *kv.Store, cb *callbacks) {
	own := c.sharedPeerCredentials()
	if own == nil {
		return
	}
	if c.Node.Token == "" {
		c.Node.Logger.Warn(wording.Expand("one authority signs for clients and members, " +
			"so a client's certificate may be used to pose as a member; " +
			"list the names in the members' certificates with {--peer-cert-allowed-cn} or {--peer-cert-allowed-hostname}"))
	}
	ownName, verify := own.Certificate.Leaf.Subject.CommonName, node.PeerTLS.Verify
	private.Options(node).SharedAuthority = true
	node.PeerTLS.Verify = func(cert *x509.Certificate) error {
		if name := cert.Subject.CommonName; name != ownName && isRestrictedUser(store.Auth(), name) {
			if s := cb.server.Load(); s == nil || !namesMember(cert, s.node.Status()) {
				return errUserCertificate
			}
		}
		if verify != nil {
			return verify(cert)
		}
		return nil
	}
}

// sharedPeerCredentials returns the peer port's credentials if that port would also accept the certificates of ordinary
// clients. Otherwise it returns nil.
func (c *Config) sharedPeerCredentials() *certs.Handshake {
	p := c.Node.PeerTLS
	restricted := c.Node.JoinToken != "" || len(p.AllowedCNs)+len(p.AllowedHostnames) > 0
	if restricted || p.Auto || p.SystemRoots || p.CAFile == "" && p.Source == nil || !c.requiresClientCert() {
		return nil
	}
	files := certs.Files{Cert: p.CertFile, Key: p.KeyFile, ClientCert: p.ClientCertFile, ClientKey: p.ClientKeyFile, CA: p.CAFile}
	peers, err := certs.Port{Source: p.Source, Files: files}.Load(x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil // the start of the node fails with this error
	}
	clients := c.TLS.port()
	if c.TLS.Auto { // its own certificate may not exist yet, and only its authorities matter here
		clients.Files.Cert, clients.Files.Key, clients.Files.ClientCert = p.CertFile, p.KeyFile, ""
	}
	// If the certificates can't be loaded, play it safe and assume that clients and members share a CA.
	if loaded, err := clients.Load(x509.ExtKeyUsageServerAuth); err == nil && !peers.SharesAuthority(loaded) {
		return nil
	}
	return peers
}

// isRestrictedUser reports whether authentication is enabled, and name is a user without the role root.
func isRestrictedUser(auth *kv.Auth, name string) bool {
	_, exists := auth.User(name)
	return auth.Enabled() && exists && !auth.HasRole(name, "root")
}

// namesMember reports whether cert appears to belong to a member: it has a member's name, or is valid for the host of a
// member, including one that was added but has not joined yet. This matters because a machine may use one certificate
// both as a member and as a client. Loopback addresses don't count, because many CAs put them into every certificate.
func namesMember(cert *x509.Certificate, st *cluster.Status) bool {
	var addrs []string
	for _, m := range st.Members {
		if m.Name == cert.Subject.CommonName {
			return true
		}
		addrs = append(addrs, m.PeerAddr, m.MovesTo)
	}
	for _, a := range st.Announced {
		addrs = append(addrs, a.Addrs()...)
	}
	return slices.ContainsFunc(addrs, func(addr string) bool {
		host, _, err := net.SplitHostPort(addr)
		return err == nil && !address.IsLoopback(host) && cert.VerifyHostname(host) == nil
	})
}
