package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/certs"
)

// TLS configures TLS for clients. The zero value is plain text.
//
// All files are in PEM. The server reads them again for each connection, so a
// renewed certificate needs no restart. Open connections stay open.
type TLS struct {
	CertFile, KeyFile string // the server's certificate
	// ClientCertFile and ClientKeyFile are the certificate for requests to the client
	// ports of other members. Default: CertFile and KeyFile.
	ClientCertFile, ClientKeyFile string
	// Auto creates a self-signed certificate in the data directory. Connections are
	// encrypted, but clients can't verify the server.
	Auto bool

	// CAFile holds the certificates of the authorities that sign the certificates of
	// clients and of other members' client ports.
	CAFile string
	// ClientAuth refuses clients without a certificate that an authority of CAFile has
	// signed.
	ClientAuth bool
	// CRLFile lists revoked certificates of clients (X.509, PEM or DER).
	CRLFile string
	// AllowedHostnames restricts clients to certificates that are valid for at least one of
	// these host names. Default: no restriction.
	AllowedHostnames []string

	MinVersion, MaxVersion string   // TLS1.2 or TLS1.3; default: from TLS1.2 to the newest version
	CipherSuites           []string // for TLS 1.2, by the names of package tls; default: Go's choice
}

// on reports whether TLS is configured.
func (f TLS) on() bool { return f.CertFile != "" || f.Auto }

// validate returns all errors that can be found without reading the files.
func (f TLS) validate() error {
	lo, loErr := tlsVersion(f.MinVersion)
	hi, hiErr := tlsVersion(f.MaxVersion)
	_, suitesErr := cipherSuites(f.CipherSuites)
	checksClients := f.CRLFile != "" || len(f.AllowedHostnames) > 0
	var errs []error
	for _, rule := range []struct {
		broken bool
		text   string
	}{
		{(f.CertFile == "") != (f.KeyFile == ""), "--tls-cert and --tls-key: give both, or none"},
		{f.Auto && f.CertFile != "", "both --auto-tls and --tls-cert: choose one"},
		{!f.on() && f.KeyFile == "" && (f.CAFile != "" || f.ClientAuth || checksClients), "--tls-ca, --tls-client-auth and what they ask of clients need TLS: give --tls-cert and --tls-key, or --auto-tls"},
		{(f.ClientCertFile == "") != (f.ClientKeyFile == ""), "--tls-client-cert and --tls-client-key: give both, or none"},
		{f.ClientCertFile != "" && !f.on(), "--tls-client-cert is for when members speak TLS to clients: give --tls-cert and --tls-key, or --auto-tls"},
		{f.ClientAuth && f.CAFile == "", "--tls-client-auth: name the authority that signs the clients' certificates with --tls-ca"},
		{!f.ClientAuth && checksClients, "--client-crl-file and --client-cert-allowed-hostname look at clients' certificates: ask for those with --tls-client-auth"},
		{loErr != nil, fmt.Sprintf("--tls-min-version %v", loErr)},
		{hiErr != nil, fmt.Sprintf("--tls-max-version %v", hiErr)},
		{hi != 0 && lo > hi, fmt.Sprintf("--tls-min-version %s is above --tls-max-version %s", f.MinVersion, f.MaxVersion)},
		{suitesErr != nil, fmt.Sprintf("--cipher-suites: %v", suitesErr)},
		{len(f.CipherSuites) > 0 && lo == tls.VersionTLS13, "--cipher-suites is for TLS 1.2, which --tls-min-version TLS1.3 leaves out"},
	} {
		if rule.broken {
			errs = append(errs, errors.New(rule.text))
		}
	}
	if len(errs) > 0 {
		return fmt.Errorf("%w: %w", muster.ErrConfig, errors.Join(errs...))
	}
	return nil
}

func tlsVersion(name string) (uint16, error) {
	switch name {
	case "":
		return 0, nil
	case "TLS1.2":
		return tls.VersionTLS12, nil
	case "TLS1.3":
		return tls.VersionTLS13, nil
	}
	return 0, fmt.Errorf("%q: want TLS1.2 or TLS1.3", name)
}

// cipherAliases are names that etcd accepts beside those of package tls.
var cipherAliases = map[string]string{
	"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305":   "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
	"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
}

// cipherSuites returns the IDs of the named cipher suites of TLS 1.2. Package tls
// must consider them secure.
func cipherSuites(names []string) (ids []uint16, err error) {
	for _, name := range names {
		name = cmp.Or(cipherAliases[name], name)
		i := slices.IndexFunc(tls.CipherSuites(), func(c *tls.CipherSuite) bool { return c.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("%q is not a known and secure cipher suite", name)
		}
		ids = append(ids, tls.CipherSuites()[i].ID)
	}
	return ids, nil
}

// tlsFiles holds the content of the files that a [TLS] names.
type tlsFiles struct {
	cert tls.Certificate
	pool *x509.CertPool // nil: no CAFile
	crl  *x509.RevocationList
}

func (f TLS) read() (*tlsFiles, error) {
	cert, err := certs.ReadKeyPair(f.CertFile, f.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("certificate %s with key %s: %w", f.CertFile, f.KeyFile, err)
	}
	out := &tlsFiles{cert: cert}
	if f.CAFile != "" {
		if out.pool, err = certs.ReadPool(f.CAFile); err != nil {
			return nil, fmt.Errorf("authority of clients: %w", err)
		}
	}
	if f.CRLFile != "" {
		if out.crl, err = certs.ReadRevoked(f.CRLFile); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// check returns an error if the files can't be used.
func (f TLS) check() error {
	if f.CertFile == "" {
		return nil // with Auto, the files don't exist yet
	}
	_, err := f.read()
	if err == nil {
		_, err = f.forClient()
	}
	if err != nil {
		return fmt.Errorf("%w: TLS for clients: %w", muster.ErrConfig, err)
	}
	return nil
}

// forServer reads the files and returns the configuration for one connection of a
// client. Sessions are not resumed, so that each connection is checked against the
// current files.
func (f TLS) forServer() (*tls.Config, error) {
	files, err := f.read()
	if err != nil {
		return nil, err
	}
	lo, _ := tlsVersion(f.MinVersion) // validate has checked these three
	hi, _ := tlsVersion(f.MaxVersion)
	suites, _ := cipherSuites(f.CipherSuites)
	c := &tls.Config{
		Certificates: []tls.Certificate{files.cert},
		MinVersion:   max(lo, tls.VersionTLS12), MaxVersion: hi, CipherSuites: suites,
		SessionTicketsDisabled: true,
		NextProtos:             []string{"h2", "http/1.1"}, // HTTP/2 if the client offers both
	}
	if f.ClientAuth {
		verifier := certs.Verifier{Revoked: files.crl, RevokedFile: f.CRLFile, Hostnames: f.AllowedHostnames}
		c.ClientAuth, c.ClientCAs = tls.RequireAndVerifyClientCert, files.pool
		c.VerifyConnection = func(s tls.ConnectionState) error { return verifier.Check(s.PeerCertificates) }
	}
	return c, nil
}

// forClient returns the configuration for requests to the client port of another member.
// The responses are shown to people, and no decision depends on them. The other member
// must have a certificate that an authority of CAFile has signed. Its host name is not
// checked, because members' addresses change. Without CAFile, connections are only
// encrypted.
func (f TLS) forClient() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: true} //nolint:gosec // VerifyConnection
	if !f.on() {
		return c, nil
	}
	if f.ClientCertFile != "" {
		f.CertFile, f.KeyFile = f.ClientCertFile, f.ClientKeyFile
	}
	files, err := f.read()
	if err != nil {
		return nil, fmt.Errorf("this member can't use its TLS files: %w", err)
	}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &files.cert, nil }
	if files.pool != nil {
		c.VerifyConnection = func(s tls.ConnectionState) error {
			opt := x509.VerifyOptions{Roots: files.pool, Intermediates: x509.NewCertPool()}
			for _, c := range s.PeerCertificates[1:] {
				opt.Intermediates.AddCert(c)
			}
			_, err := s.PeerCertificates[0].Verify(opt)
			return err
		}
	}
	return c, nil
}
