package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// certificates are the flags for TLS. They have the names that etcdctl uses.
type certificates struct {
	ca, cert, key string // files
	insecure      bool
}

func (f *certificates) register(flags *pflag.FlagSet) {
	flags.StringVar(&f.ca, "cacert", "",
		"file with the certificate (PEM) of the authority that signed the member's certificate "+
			"(default: the system's authorities; env MUSTER_CACERT)")
	flags.StringVar(&f.cert, "cert", "", "file with a client certificate (PEM), if the member requires one (env MUSTER_CERT)")
	flags.StringVar(&f.key, "key", "", "file with the private key (PEM) of --cert (env MUSTER_KEY)")
	flags.BoolVar(&f.insecure, "insecure-skip-tls-verify", false, "accept any certificate of the member; allows man-in-the-middle attacks")
}

// CertificateFiles returns the values of --cacert, --cert and --key.
func (c *Client) CertificateFiles() (ca, cert, key string) {
	return c.certificates.ca, c.certificates.cert, c.certificates.key
}

// given reports whether a flag for TLS is set.
func (f *certificates) given() bool { return f.ca != "" || f.cert != "" || f.insecure }

// config reads the certificate files and returns the client's TLS configuration.
func (f *certificates) config() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: f.insecure} //nolint:gosec // the user asked for it
	if (f.cert == "") != (f.key == "") {
		return nil, cmdline.Usagef("--cert and --key must be given together")
	}
	if f.cert != "" {
		pair, err := certs.ReadKeyPair(f.cert, f.key)
		if err != nil {
			return nil, cmdline.Usagef("--cert %s with --key %s: %v", f.cert, f.key, err)
		}
		if IssuedByCluster(pair.Leaf) && time.Now().After(pair.Leaf.NotAfter) {
			return nil, cmdline.WithHint(fmt.Errorf("--cert %s has expired at %s", f.cert, pair.Leaf.NotAfter.Format(time.RFC3339)),
				"`muster cert client NAME --token-file FILE` issues a new one. `muster cert renew` works only before the expiry.")
		}
		c.Certificates = []tls.Certificate{pair}
	}
	if f.ca != "" {
		pool, err := certs.ReadPool(f.ca)
		if err != nil {
			return nil, cmdline.Usagef("--cacert: %v", err)
		}
		c.RootCAs = pool
	}
	return c, nil
}

// findTLSVariables returns the names of the environment variables that have switched TLS on or configured it.
// sources is the result of [etcdctlFlags.load].
func (c *Client) findTLSVariables(flags *pflag.FlagSet, sources map[string]string) (variables []string) {
	names := []string{"cacert", "cert", "key", "insecure-skip-tls-verify", "insecure-transport"}
	if strings.Contains(strings.Join(c.Endpoints, ","), "https://") {
		names = append(names, "endpoints")
	}
	for _, name := range names {
		if f := flags.Lookup(name); sources[name] != "" && f.Value.String() != f.DefValue {
			variables = append(variables, sources[name])
		}
	}
	if c.token.tls != nil && !flags.Changed("token-file") {
		variables = append(variables, c.token.source)
	}
	return variables
}

// nameTLSVariables adds the names of the TLS environment variables in effect to err. The user may have exported them
// long ago, for another cluster.
func (c *Client) nameTLSVariables(err error) error {
	if len(c.tlsVariables) == 0 {
		return err
	}
	return fmt.Errorf("%w (the environment sets TLS with %s)", err, strings.Join(c.tlsVariables, ", "))
}

// explainTLS returns what the user can do about a failed TLS handshake, or nil if err
// is another error.
func explainTLS(endpoint string, err error) error {
	var untrusted *tls.CertificateVerificationError
	_, alert, isAlert := strings.Cut(err.Error(), "remote error: tls: ")
	switch {
	case isPlainServer(err):
		return cmdline.WithHint(fmt.Errorf("the server at %s does not use TLS", endpoint),
			"Write http:// before the address in --endpoint, or leave out the flags and variables for TLS.")
	case errors.As(err, &untrusted) && isPeerPort(untrusted):
		return peerPortError(endpoint)
	case untrusted != nil:
		return cmdline.WithHint(fmt.Errorf("the certificate of the member at %s can't be verified: %w", endpoint, untrusted.Err),
			verificationHint(untrusted))
	case isAlert:
		return cmdline.WithHint(fmt.Errorf("the member at %s refused the TLS connection: %s", endpoint, alert),
			"If it requires a client certificate, use --cert FILE and --key FILE. Its log has the exact reason.")
	}
	return nil
}

// isPlainServer reports whether a TLS handshake has failed because the server does not use TLS.
func isPlainServer(err error) bool {
	return errors.As(err, new(tls.RecordHeaderError)) || strings.Contains(err.Error(), "server gave HTTP response to HTTPS client")
}

// verificationHint returns what the user can do about a member's certificate that can't be verified.
func verificationHint(e *tls.CertificateVerificationError) string {
	leaf := e.UnverifiedCertificates[0]
	switch {
	case strings.HasPrefix(leaf.Issuer.CommonName, "muster has no authority"):
		return "The node has not joined a cluster yet, or not all members have the cluster token. Until then, use --token-file FILE."
	case !IssuedByCluster(leaf):
		return "Use --cacert FILE with the certificate of the authority that signed it."
	case errors.As(e.Err, new(x509.HostnameError)):
		return "Use one of these names, or restart the member with the other name in --tls-names."
	case errors.As(e.Err, new(x509.UnknownAuthorityError)):
		return "Use --token-file FILE, or --cacert FILE with the output of `muster cert ca`. A file of another\n" +
			"cluster does not work, nor one from before `muster cert rotate` once `muster cert retire --force` has run."
	}
	return "Check the clocks of this machine and of the member."
}
