package migration

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/service"
)

// After the switchover, etcd's clients come to the members with the certificates and the authority that they have. If
// the TLS handshake then failed, neither cluster would take their writes. So each member first checks its client port.
// The migration's own connection to etcd serves as the example of a client.

// clientsTLS describes the TLS between etcd and its clients. It is the body of a [service.MigrationClientsRequest],
// and holds no secret. Certificates are in DER.
type clientsTLS struct {
	Roots       [][]byte `json:"roots"`       // the authorities of etcd's certificate; none: those of the system
	Chain       [][]byte `json:"chain"`       // a client's certificate; none: etcd admits clients without one
	Authorities [][]byte `json:"authorities"` // the subjects of all authorities whose clients etcd admits
}

const (
	keepCertificates = "restart each member with {--tls-cert} and {--tls-key} from etcd's authority"
	withAuthority    = ", with etcd's --trusted-ca-file as {--tls-ca}, and with {--tls-client-auth}"
	withoutAuthority = ", and with {--tls-client-auth=false}"
	skipClientCheck  = "If the clients get other TLS settings at the switch, add --skip-client-check"
)

// checkClients returns an error unless the clients of source can connect to each member with their present TLS
// settings. It checks nothing if source has no TLS.
func (m *Migrator) checkClients(ctx context.Context, source migrationstate.Cluster) error {
	clients, err := learnClientsTLS(ctx, source)
	if err != nil {
		return refusedf("can't tell whether etcd's clients could connect to this cluster: %v.\n%s", err, skipClientCheck)
	} else if clients == nil {
		return nil
	}
	request, err := json.Marshal(clients)
	if err != nil {
		return err
	}
	request = append([]byte{service.MigrationClientsRequest}, request...)

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	members := m.Node.Status().Members
	problems, errs := make([][]byte, len(members)), make([]error, len(members))
	wait.Each(members, func(i int, member cluster.MemberStatus) {
		if member.NodeRole.StoresData() && member.ClientAddr != "" {
			problems[i], errs[i] = m.Node.Ask(ctx, member.ID, request)
		}
	})

	var lines string
	for i, member := range members {
		if errs[i] != nil {
			return refusedf("can't tell whether etcd's clients could connect to %s: %v. Start, upgrade or remove that member",
				member.Name, errs[i])
		} else if len(problems[i]) > 0 {
			lines += fmt.Sprintf("\n  %s: %s", member.Name, problems[i])
		}
	}
	if lines == "" {
		return nil
	}
	step := keepCertificates + withAuthority
	if len(clients.Chain) == 0 {
		step = keepCertificates + withoutAuthority
	}
	return refusedf("etcd's clients could not connect to this cluster:%s\nBefore `muster migrate finish`, %s.\n"+
		"Keep the cluster token, which goes on protecting the peer port; see \"TLS and users\" in docs/from-etcd/migration.md.\n%s",
		lines, wording.Expand(step), skipClientCheck)
}

// learnClientsTLS makes a TLS handshake with the first member of source that responds. It returns nil if no endpoint
// has TLS.
func learnClientsTLS(ctx context.Context, source migrationstate.Cluster) (clients *clientsTLS, err error) {
	for _, endpoint := range source.Endpoints {
		if addr, secure := strings.CutPrefix(endpoint, "https://"); secure {
			if clients, err = handshake(ctx, addr, source.Credentials); err == nil {
				break
			}
		}
	}
	return clients, err
}

// handshake connects to etcd at addr, and describes the connection.
func handshake(ctx context.Context, addr string, credentials migrationstate.Credentials) (*clientsTLS, error) {
	if credentials.Insecure {
		return nil, errors.New("the migration doesn't know their authority; " +
			"repeat `muster migrate --from ENDPOINTS` with --etcd-cacert, and without --insecure-skip-tls-verify")
	}
	config, err := tlsConfig(credentials)
	if err != nil {
		return nil, err
	}
	// The certificate may be meant for muster only, so it counts only if etcd asks for it.
	clients := &clientsTLS{}
	config.GetClientCertificate = func(asked *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		for _, own := range config.Certificates {
			if asked.SupportsCertificate(&own) == nil {
				clients.Chain, clients.Authorities = own.Certificate, asked.AcceptableCAs
				return &own, nil
			}
		}
		return &tls.Certificate{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("connect to etcd: %w", err)
	}
	defer func() { _ = conn.Close() }()
	if credentials.CA != "" { // the file may also hold muster's authority, which etcd's clients don't have
		for _, chain := range conn.(*tls.Conn).ConnectionState().VerifiedChains {
			clients.Roots = append(clients.Roots, chain[len(chain)-1].Raw)
		}
	}
	return clients, nil
}

// respondClients handles a [service.MigrationClientsRequest]. The response says why etcd's clients could not connect to
// this member. It is empty if they could.
func (m *Migrator) respondClients(_ context.Context, _ cluster.NodeID, body []byte) ([]byte, error) {
	var clients clientsTLS
	if json.Unmarshal(body, &clients) != nil {
		return nil, refusedf("invalid request to check the client port")
	}
	port, err := m.clientPort()
	if err == nil {
		err = clients.check(port, m.Node.Status().Self.ClientAddrs())
	}
	if err != nil {
		return []byte(err.Error()), nil
	}
	return nil, nil
}

// check returns an error unless the clients could connect to a client port with this configuration and these addresses.
func (c clientsTLS) check(port *tls.Config, addrs []string) error {
	return cmp.Or(c.checkServer(port, addrs), c.checkAdmitted(port))
}

// checkServer returns an error unless the clients would accept the port's certificate at one of the addresses.
func (c clientsTLS) checkServer(port *tls.Config, addrs []string) error {
	roots, err := x509.ParseCertificates(slices.Concat(c.Roots...))
	if err != nil {
		return err
	}
	chain, err := verifyChain(port.Certificates[0].Certificate, poolOf(roots), x509.ExtKeyUsageServerAuth)
	if err != nil {
		return fmt.Errorf("the clients would not accept its certificate: %w", err)
	}
	err = errors.New("none of them has TLS")
	for _, addr := range addrs {
		switch u, invalid := url.Parse(addr); {
		case invalid != nil:
		case u.Scheme == "unixs", u.Scheme == "https" && address.Unspecified(u.Hostname()): // the clients' host name is unknown
			return nil
		case u.Scheme == "https":
			if err = chain[0].VerifyHostname(u.Hostname()); err == nil {
				return nil
			}
		}
	}
	return wording.Errorf("the clients would accept none of its addresses ({--advertise}): %w", err)
}

// checkAdmitted returns an error unless the port would admit the clients, and know them by their certificates.
func (c clientsTLS) checkAdmitted(port *tls.Config) error {
	switch requires := port.ClientAuth == tls.RequireAndVerifyClientCert; {
	case len(c.Chain) == 0 && requires:
		return errors.New("it requires a client certificate, and etcd doesn't")
	case len(c.Chain) == 0:
		return nil
	case !requires:
		return errors.New("it ignores client certificates, which etcd requires")
	}
	chain, err := verifyChain(c.Chain, port.ClientCAs, x509.ExtKeyUsageClientAuth)
	if err == nil {
		err = port.VerifyConnection(tls.ConnectionState{PeerCertificates: chain})
	}
	if err != nil {
		return fmt.Errorf("it rejects the client certificate that etcd accepts: %w", err)
	}
	own := port.ClientCAs.Subjects() //nolint:staticcheck // only the system's pool has no subjects
	for _, subject := range c.Authorities {
		if !slices.ContainsFunc(own, func(s []byte) bool { return slices.Equal(s, subject) }) {
			return wording.Errorf("its {--tls-ca} lacks one of the %d authorities whose clients etcd admits", len(c.Authorities))
		}
	}
	return nil
}

// verifyChain parses a chain, and verifies it as a handshake would. If roots is nil, it uses the
// system's authorities.
func verifyChain(raw [][]byte, roots *x509.CertPool, usage x509.ExtKeyUsage) ([]*x509.Certificate, error) {
	chain, err := x509.ParseCertificates(slices.Concat(raw...))
	if err != nil || len(chain) == 0 {
		return nil, errors.New("the certificate is invalid")
	}
	_, err = chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: poolOf(chain[1:]), KeyUsages: []x509.ExtKeyUsage{usage}})
	return chain, err
}

// poolOf returns a pool with the certificates, or nil if there are none.
func poolOf(certificates []*x509.Certificate) *x509.CertPool {
	if len(certificates) == 0 {
		return nil
	}
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}
