package server

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// TLS configures TLS for clients. The zero value is plain text.
//
// All files are in PEM. The server reads them again for each connection, so a
// renewed certificate needs no restart. Open connections stay open.
type TLS struct {
	CertFile, KeyFile string // the server's certificate
	// ClientCertFile and ClientKeyFile are the certificate that `muster healthcheck` presents on this member's client
	// port. Default: CertFile and KeyFile.
	ClientCertFile, ClientKeyFile string
	// Auto creates a self-signed certificate in the data directory. Connections are
	// encrypted, but clients can't verify the server.
	Auto bool
	// Source supplies the certificate, the CAs and the revoked certificates from memory. It can't be combined with Auto
	// or with any of the file fields.
	Source pki.Source
	// Names lists additional host names and IP addresses of this member, such as a load balancer's. They are added to
	// the server certificate if Auto generates it or the cluster issues it.
	Names []string

	// CAFile holds the CA certificates used to verify clients. With it, or with a Source that has Roots when the server
	// starts, clients must present a certificate that one of these CAs has signed.
	CAFile string
	// ClientAuth confirms that clients need a certificate. NoClientAuth admits clients without one, such as those with
	// a password. Set at most one of them. A member that has CAs, and has so far served without requiring certificates
	// or with release 0.6.0 or earlier, needs one of them: otherwise Start returns [muster.ErrConfig].
	ClientAuth, NoClientAuth bool
	// CRLFile lists revoked certificates of clients (X.509, PEM or DER).
	CRLFile string
	// AllowedHostnames restricts clients to certificates that are valid for at least one of
	// these host names. Default: no restriction.
	AllowedHostnames []string
	// AllowedCNs restricts clients to certificates with one of these common names. Default: no
	// restriction.
	AllowedCNs []string

	MinVersion, MaxVersion string   // TLS1.2 or TLS1.3; default: from TLS1.2 to the newest version
	CipherSuites           []string // for TLS 1.2, by the names of package tls; default: Go's choice
}

// on reports whether a certificate is configured.
func (f TLS) on() bool { return f.CertFile != "" || f.Auto || f.Source != nil }

// requiresClientCert reports whether the client port refuses TLS connections without a certificate from one of the
// operator's CAs. It is false if the cluster issues the port's certificate; see [Config.clusterTLS].
func (c Config) requiresClientCert() bool {
	switch f := c.TLS; {
	case f.ClientAuth || f.NoClientAuth:
		return f.ClientAuth
	case f.Source != nil:
		own, err := f.Source(x509.ExtKeyUsageServerAuth)
		return err != nil || own.Roots != nil
	default:
		return f.CAFile != ""
	}
}

// clientCertsFile is the name of the file in the data directory that says that the member has required client
// certificates.
const clientCertsFile = "requires-client-certs"

// settleClientAuth sets TLS.ClientAuth or TLS.NoClientAuth, so that the choice stays the same while the server runs.
// It returns an error if the default could lock out clients that the member has admitted so far.
func (c *Config) settleClientAuth() error {
	required, dir := c.requiresClientCert(), c.Node.DataDir
	if required && !c.TLS.ClientAuth {
		if _, err := c.fs().Stat(filepath.Join(dir, clientCertsFile)); err != nil && takeover.HasServed(dir) {
			return invalid("with {--tls-ca}, clients need a certificate, but the member in %s may have clients without one: "+
				"set {--tls-client-auth} to refuse them, or {--tls-client-auth=false} to admit them, as release 0.6.0 did", dir)
		}
	}
	c.TLS.ClientAuth, c.TLS.NoClientAuth = required, !required
	return nil
}

// recordClientAuth creates clientCertsFile if clients need a certificate. It must run after muster.Start, even if
// that has failed: a first start may leave a node behind, which would look like that of an earlier release.
func (c Config) recordClientAuth() {
	path := filepath.Join(c.Node.DataDir, clientCertsFile)
	if !c.requiresClientCert() || c.Node.DataDir == "" || c.Etcd.MemberDir {
		return
	}
	if _, err := c.fs().Stat(path); err != nil && !recovery.LastStart(c.Node.DataDir).IsZero() {
		// A member must start on a full disk too. Without the file, the next start asks for the setting.
		_ = fsys.WriteFile(c.fs(), path, func(fsys.File) error { return nil })
	}
}

// port returns the settings of the client port. Mutual is valid after [Config.settleClientAuth].
func (f TLS) port() certs.Port {
	return certs.Port{Source: f.Source, Mutual: f.ClientAuth, Hostnames: f.AllowedHostnames, CommonNames: f.AllowedCNs, Files: certs.Files{
		Cert: f.CertFile, Key: f.KeyFile,
		ClientCert: f.ClientCertFile, ClientKey: f.ClientKeyFile,
		CA: f.CAFile, Revoked: f.CRLFile,
	}}
}

// validate returns all errors that can be found without reading the files.
func (f TLS) validate() error {
	lo, loErr := tlsVersion(f.MinVersion)
	hi, hiErr := tlsVersion(f.MaxVersion)
	_, suitesErr := cipherSuites(f.CipherSuites)
	checksClients := f.CRLFile != "" || len(f.AllowedHostnames) > 0 || len(f.AllowedCNs) > 0
	var errs []error
	refuse := func(broken bool, format string, args ...any) {
		if broken {
			errs = append(errs, wording.Errorf(format, args...))
		}
	}
	const turnOn = "give {--tls-cert} and {--tls-key}, or {--auto-tls}"
	if f.Source != nil {
		refuse(f.Auto || f.port().Files != certs.Files{}, "TLS.Source replaces Auto and all files of TLS: set only one of these")
	} else {
		refuse((f.CertFile == "") != (f.KeyFile == ""), "{--tls-cert} and {--tls-key}: give both, or none")
		refuse(f.Auto && f.CertFile != "", "both {--auto-tls} and {--tls-cert}: choose one")
		refuse(!f.on() && f.KeyFile == "" && (f.CAFile != "" || f.ClientAuth || checksClients),
			"{--tls-ca}, {--tls-client-auth} and what they ask of clients need TLS: "+turnOn)
		refuse((f.ClientCertFile == "") != (f.ClientKeyFile == ""), "{--tls-client-cert} and {--tls-client-key}: give both, or none")
		refuse(f.ClientCertFile != "" && !f.on(), "{--tls-client-cert} is for when members speak TLS to clients: "+turnOn)
		refuse(f.ClientAuth && f.CAFile == "", "{--tls-client-auth}: name the authority that signs the clients' certificates with {--tls-ca}")
	}
	refuse(f.ClientAuth && f.NoClientAuth, "both {--tls-client-auth} and {--tls-client-auth=false}: choose one")
	refuse(checksClients && !Config{TLS: f}.requiresClientCert(),
		"{--client-crl-file}, {--client-cert-allowed-cn} and {--client-cert-allowed-hostname} look at clients' certificates: "+
			"ask for those with {--tls-ca} and {--tls-client-auth}")
	for _, name := range f.Names {
		refuse(!isHost(name), "{--tls-names} %q: want a host name or an IP address, without a scheme or a port", name)
	}
	refuse(loErr != nil, "{--tls-min-version} %v", loErr)
	refuse(hiErr != nil, "{--tls-max-version} %v", hiErr)
	refuse(hi != 0 && lo > hi, "{--tls-min-version} %s is above {--tls-max-version} %s", f.MinVersion, f.MaxVersion)
	refuse(suitesErr != nil, "{--cipher-suites}: %v", suitesErr)
	refuse(len(f.CipherSuites) > 0 && lo == tls.VersionTLS13, "{--cipher-suites} is for TLS 1.2, which {--tls-min-version} TLS1.3 leaves out")
	if len(errs) > 0 {
		return invalid("%w", errors.Join(errs...))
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

// cipherSuites returns the IDs of the named cipher suites of TLS 1.2. As in etcd, they
// may be insecure; see [TLS.warning].
func cipherSuites(names []string) (ids []uint16, err error) {
	known := slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites())
	for _, name := range names {
		name = cmp.Or(cipherAliases[name], name)
		i := slices.IndexFunc(known, func(c *tls.CipherSuite) bool { return c.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("%q is not a known cipher suite", name)
		}
		ids = append(ids, known[i].ID)
	}
	return ids, nil
}

// warning returns a warning if clients may choose an insecure cipher suite, or "".
func (f TLS) warning() string {
	var weak []string
	for _, c := range tls.InsecureCipherSuites() {
		if f.on() && slices.Contains(f.CipherSuites, c.Name) {
			weak = append(weak, c.Name)
		}
	}
	if len(weak) == 0 {
		return ""
	}
	return wording.Sprintf("{--cipher-suites} allows suites with known weaknesses; remove them unless a client needs them: %s",
		strings.Join(weak, ", "))
}

// check returns an error if the certificate files or f.Source can't be used.
func (f TLS) check() error {
	if !f.on() || f.Auto { // with Auto, the files don't exist yet
		return nil
	}
	if err := f.port().Check(); err != nil {
		return invalid("TLS for clients: %w", err)
	}
	return nil
}

// forServer returns the function that configures each connection of a client.
func (f TLS) forServer() func(*tls.ClientHelloInfo) (*tls.Config, error) {
	port := f.port()
	port.Last = new(certs.LastPairs)
	_ = port.Check() // fills port.Last, in case the first client connects during a rotation
	return func(*tls.ClientHelloInfo) (*tls.Config, error) {
		own, err := port.Load(x509.ExtKeyUsageServerAuth)
		if err != nil {
			return nil, err
		}
		return f.withProtocols(own.ServerConfig(tls.VersionTLS12)), nil
	}
}

// operatorsTLS returns the current TLS configuration of the client port, or an error unless the port has a certificate
// that the operator has supplied.
func (c Config) operatorsTLS() (*tls.Config, error) {
	switch {
	case c.clusterTLS():
		return nil, errors.New("its client port uses the cluster's own authority, not etcd's")
	case c.TLS.Auto:
		return nil, errors.New("its client port has a self-signed certificate")
	case !c.TLS.on():
		return nil, errors.New("its client port has no TLS")
	}
	return c.TLS.forServer()(nil)
}

// withProtocols sets the versions, cipher suites and application protocols in c, and returns c.
func (f TLS) withProtocols(c *tls.Config) *tls.Config {
	lo, _ := tlsVersion(f.MinVersion) // validate has checked these three
	c.MinVersion = max(lo, tls.VersionTLS12)
	c.MaxVersion, _ = tlsVersion(f.MaxVersion)
	c.CipherSuites, _ = cipherSuites(f.CipherSuites)
	c.NextProtos = []string{"h2", "http/1.1"} // HTTP/2 if the client offers both
	return c
}
