package client

import (
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Etcd holds the flags for connecting to the etcd cluster in a migration. Certificates and
// credentials that are not set are taken from the [Client].
type Etcd struct {
	flag         string
	endpoints    []string
	certificates certificates
	user         string
}

// NewEtcd returns an Etcd and registers its command-line flags, using the given name for the endpoints flag.
func NewEtcd(flags *pflag.FlagSet, flag string) *Etcd {
	e := &Etcd{flag: flag}
	flags.StringSliceVar(&e.endpoints, flag, nil, "client addresses of all members of etcd")
	flags.StringVar(&e.certificates.ca, "etcd-cacert", "", "--cacert for etcd, if it differs from muster's")
	flags.StringVar(&e.certificates.cert, "etcd-cert", "", "--cert for etcd, if it differs from muster's")
	flags.StringVar(&e.certificates.key, "etcd-key", "", "--key for etcd, if it differs from muster's")
	flags.StringVar(&e.user, "etcd-user", "", "NAME:PASSWORD for etcd, if they differ from those for muster")
	return e
}

// Cluster returns the settings for connecting to etcd. Certificates and credentials that
// are not set in e are taken from c.
func (e *Etcd) Cluster(c *Client) (migrationstate.Cluster, error) {
	other := *c
	other.certificates.ca = cmp.Or(e.certificates.ca, c.certificates.ca)
	if e.certificates.cert != "" || e.certificates.key != "" {
		other.certificates.cert, other.certificates.key = e.certificates.cert, e.certificates.key
	}
	if e.user != "" {
		other.User, other.Password, _ = strings.Cut(e.user, ":")
	}
	var err error
	if other.Endpoints, err = parseEndpoints(e.endpoints, "--"+e.flag, other.certificates.given() || !c.etcdctl.insecureTransport); err != nil {
		return migrationstate.Cluster{}, err
	}
	if _, err := other.certificates.config(); err != nil {
		return migrationstate.Cluster{}, err
	}
	return other.Cluster()
}

// onlyForEtcd reports whether to ignore the certificate flags for muster's endpoints, which must have no scheme. It
// returns true in two cases, neither of which lets an attacker weaken the connection: the member is on this machine and
// has no TLS, or its certificate is from a muster authority and the environment has a cluster token to verify it.
func (c *Client) onlyForEtcd(flags *pflag.FlagSet, env map[string]string, warnings io.Writer) bool {
	endpoints, invalid := parseEndpoints(c.Endpoints, "", false)
	config, unreadable := c.certificates.config()
	if invalid != nil || unreadable != nil || flags.Changed("token-file") || strings.Contains(strings.Join(c.Endpoints, ","), "://") {
		return false
	}
	hasToken := env["MUSTER_TOKEN_FILE"]+env["MUSTER_TOKEN"] != ""
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: config, DialContext: address.Dialer(c.Network)}
	probe := http.Client{Transport: transport, Timeout: probeTimeout}
	for _, endpoint := range endpoints {
		resp, err := probe.Get("https://" + endpoint + "/version") //nolint:noctx // it has a timeout
		if err == nil {
			_ = resp.Body.Close() // only the handshake matters
			return false
		}
		if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			return hasToken && strings.HasPrefix(untrusted.UnverifiedCertificates[0].Issuer.CommonName, "muster ")
		}
		if isPlainServer(err) && !slices.ContainsFunc(endpoints, IsPlainRemote) {
			cmdline.Printf(warnings, "warning: the member at %s does not use TLS, so the certificates apply only to etcd\n", endpoint)
			return true
		}
	}
	return false
}

// Cluster returns the client's settings, with the content of its certificate files.
func (c *Client) Cluster() (migrationstate.Cluster, error) {
	out := migrationstate.Cluster{Endpoints: c.Endpoints}
	out.User, out.Password, out.Insecure = c.User, c.Password, c.certificates.insecure
	files := c.certificates
	for content, path := range map[*string]string{&out.CA: files.ca, &out.Cert: files.cert, &out.Key: files.key} {
		if path != "" {
			b, err := certs.ReadFile(path)
			if err != nil {
				return out, cmdline.Usagef("%w", err)
			}
			*content = string(b)
		}
	}
	return out, nil
}
