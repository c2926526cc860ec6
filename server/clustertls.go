package server

import (
	"crypto/tls"
	"crypto/x509"
	"math"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// clusterTLS reports whether the cluster's built-in CA issues the certificate of the client port.
func (c Config) clusterTLS() bool { return c.Node.Token != "" && !c.TLS.on() }

// refusesClusterCertificates returns an error if the client port would reject the certificates that the cluster issues.
func (c Config) refusesClusterCertificates() error {
	if !c.TLS.on() {
		return nil
	}
	return wording.Errorf("%w: this member's client port has its own certificate ({--tls-cert} or {--auto-tls}), and would reject "+
		"a certificate of the cluster; get the client's certificate from your own authority ({--tls-ca})", muster.ErrRefused)
}

// forClusterServer returns the TLS configuration for one client connection, with a server certificate for f.Names from
// the cluster's built-in CA.
func (f TLS) forClusterServer(authority *private.Authority, hello *tls.ClientHelloInfo) (*tls.Config, error) {
	hosts := f.Names
	// Add the connection's local IP address, which the machine may have acquired after the server started.
	if local, ok := hello.Conn.LocalAddr().(*net.TCPAddr); ok && local.IP != nil && !slices.Contains(hosts, local.IP.String()) {
		hosts = append(slices.Clip(hosts), local.IP.String())
	}
	own, err := authority.Keyring.ServerCredentials(hello.ServerName, hosts)
	if err != nil {
		return nil, err
	}
	if own.Roots == nil { // package tls would use the system's authorities
		own.Roots = x509.NewCertPool()
	}
	// Make the client certificate optional, so that a client without one can log in with a password or run health
	// checks. Package access refuses other requests that have no credentials.
	return f.withProtocols(&tls.Config{
		Certificates:           []tls.Certificate{own.Certificate},
		ClientAuth:             tls.VerifyClientCertIfGiven,
		ClientCAs:              own.Roots,
		SessionTicketsDisabled: true,
	}), nil
}

// machineHosts returns the names of this machine. If an endpoint listens on all addresses, it also returns the
// IP addresses of the machine.
func machineHosts(endpoints []*endpoint) []string {
	out := []string{"127.0.0.1", "::1"}
	if name, err := os.Hostname(); err == nil {
		out = append(out, name)
	}
	if slices.ContainsFunc(endpoints, func(e *endpoint) bool {
		host, _, _ := net.SplitHostPort(e.addr)
		return !e.unix && address.Unspecified(host)
	}) {
		addrs, _ := net.InterfaceAddrs() // after an error, each connection adds its own address
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
				out = append(out, n.IP.String())
			}
		}
	}
	return out
}

// clusterHosts returns the host names and IP addresses by which clients may reach the member.
func (c Config) clusterHosts(endpoints []*endpoint, advertised string) (out []string) {
	peerHost, _ := address.Parse(c.Node.PeerAdvertise) // an empty host is skipped
	for _, h := range slices.Concat(hosts(endpoints, advertised), c.TLS.Names, machineHosts(endpoints), []string{peerHost.Host}) {
		h, _, _ = strings.Cut(strings.ToLower(h), "%") // a certificate can't hold the zone of an IPv6 address
		if h = strings.TrimSuffix(h, "."); isHost(h) && !slices.Contains(out, h) {
			out = append(out, h)
		}
	}
	return out
}

var dnsName = regexp.MustCompile(`^(\*\.)?[\w-]+(\.[\w-]+)*\.?$`)

// isHost reports whether host is an IP address or a DNS name that a certificate can list.
func isHost(host string) bool { return net.ParseIP(host) != nil || dnsName.MatchString(host) }

// newGate returns the gate that checks client credentials on listeners with a cluster-issued certificate, or nil if
// there are no such listeners.
func (s *Server) newGate() *access.Gate {
	if !s.cfg.clusterTLS() {
		return nil
	}
	g := &access.Gate{
		Trusts: s.authority.Trusts, Revocations: revocations{s.authority, s.store}, Gateway: s.gateway, Clock: s.services.Clock,
		Users: s.api, UsersAhead: etcdapi.UsersAhead{Server: s.api}, BeforeClosing: s.api.RecheckStreams,
		Issued:      s.isRenewed,
		HasRootRole: func(user string) bool { return s.store.AuthOutlook(math.MaxUint64).Common.HasRole(user, "root") },
	}
	if !s.cfg.storesData() {
		g.Users, g.UsersAhead = noUsers{}, noUsers{}
	}
	return g
}
