package muster

import (
	"crypto/x509"
	"strings"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/pki"
)

// PeerTLS configures TLS between members. All members must use the same mode: certificates
// from files or a Source, Auto, or no TLS. The files are read for each new connection, so that
// a certificate can be renewed without a restart.
type PeerTLS struct {
	// CertFile, KeyFile and CAFile name the PEM files holding this member's certificate, its private key, and the
	// cluster's CA certificate. Any node with a certificate from that CA is accepted, so dedicate the CA to this
	// cluster. Names in certificates are checked only if AllowedCNs or AllowedHostnames is set. Certificates need both
	// the clientAuth and serverAuth extended key usages.
	CertFile, KeyFile, CAFile string

	// Source supplies the certificate, the CA and the revoked certificates from memory. It can't be combined with Auto
	// or with any of the file fields. If SystemRoots is set, the source may omit Roots; if it provides them, they
	// replace the system's CAs.
	Source pki.Source

	// SystemRoots uses the operating system's trusted CAs instead of CAFile. Each member needs a server certificate for
	// the name or address that it advertises. Members present no client certificate, so any node that can reach the
	// peer port is accepted, as without TLS; use JoinToken to keep other nodes out. If one member sets SystemRoots, all
	// members must.
	SystemRoots bool

	// ClientCertFile and ClientKeyFile replace CertFile and KeyFile on connections that this
	// member dials. Then each certificate needs only one of the two key usages. Set both or
	// none.
	ClientCertFile, ClientKeyFile string

	// Auto makes each member create its own certificate in memory, without any files. The traffic
	// is encrypted, but nobody is authenticated: every node that can reach the peer port is
	// accepted, and an attacker between two members can read the traffic.
	Auto bool

	// CRLFile is a list of revoked certificates, in PEM or DER.
	CRLFile string
	// AllowedCNs and AllowedHostnames restrict which certificates are accepted: those with one of
	// these common names, or for one of these host names or IP addresses. Set at most one of the
	// two. Default: all.
	AllowedCNs, AllowedHostnames []string
	// Verify is called with each valid certificate of another node. If it returns an error, the
	// connection is refused. It is called concurrently, also before Start returns, and must not block.
	Verify func(*x509.Certificate) error

	// Rolling lets a running cluster move from plain text to TLS, one member at a time. Set it before
	// the move, so that the member records that it serves in plain text. When such a member restarts
	// with TLS, it also accepts and uses plain text until it has reached all members with TLS. From
	// then on it refuses plain text, also after a restart.
	Rolling bool
	// PlainPeers says that other members may still use plain text. Together with Rolling, it lets a node with no
	// recorded TLS mode, such as a new node, take part in the cluster's switch from plain text to TLS. It has no effect
	// on a member that has refused plain text before.
	PlainPeers bool
}

func (p PeerTLS) files() bool { return p.CertFile != "" || p.KeyFile != "" || p.CAFile != "" }

func (p PeerTLS) on() bool { return p.files() || p.Source != nil || p.Auto }

// mutual reports whether only nodes with a certificate of the cluster's authority can connect.
func (p PeerTLS) mutual() bool { return p.on() && !p.Auto && !p.SystemRoots }

func (p PeerTLS) port() certs.Port {
	return certs.Port{
		Source: p.Source,
		Files: certs.Files{
			Cert: p.CertFile, Key: p.KeyFile,
			ClientCert: p.ClientCertFile, ClientKey: p.ClientKeyFile,
			CA: p.CAFile, Revoked: p.CRLFile,
		},
		Mutual: p.mutual(), Public: p.SystemRoots,
		CommonNames: p.AllowedCNs, Hostnames: p.AllowedHostnames, Verify: p.Verify,
	}
}

func (p PeerTLS) faults(fault func(string, ...any)) {
	const peerFiles = "{--peer-tls-cert}, {--peer-tls-key} and {--peer-tls-ca}"
	if len(p.AllowedCNs) > 0 && len(p.AllowedHostnames) > 0 {
		fault("both {--peer-cert-allowed-cn} and {--peer-cert-allowed-hostname}: choose one")
	}
	if len(p.AllowedHostnames) > 0 && strings.TrimSpace(strings.Join(p.AllowedHostnames, "")) == "" {
		fault("{--peer-cert-allowed-hostname} has only empty names, so no member would be accepted")
	}
	if p.Verify != nil && !p.mutual() {
		fault("Config.PeerTLS.Verify requires an authority of the cluster: set Config.PeerTLS.Source, or " + peerFiles)
	}
	if p.Source != nil {
		if p.Auto || p.port().Files != (certs.Files{}) {
			fault("Config.PeerTLS.Source replaces {--peer-auto-tls} and all files: set only one of these")
		}
		return
	}
	if p.files() && (p.CertFile == "" || p.KeyFile == "" || p.CAFile == "" && !p.SystemRoots) {
		fault(peerFiles + ": set all three, or none; {--peer-tls-system-roots} replaces the third")
	}
	if p.SystemRoots && (p.CAFile != "" || p.CertFile == "") {
		fault("{--peer-tls-system-roots} requires {--peer-tls-cert} and {--peer-tls-key}, " +
			"and replaces {--peer-tls-ca}")
	}
	if (p.ClientCertFile == "") != (p.ClientKeyFile == "") {
		fault("{--peer-tls-client-cert} and {--peer-tls-client-key}: set both, or none")
	}
	if p.ClientCertFile != "" && !p.files() {
		fault("{--peer-tls-client-cert} requires " + peerFiles)
	}
	if p.Auto && p.files() {
		fault("both {--peer-auto-tls} and files (" + peerFiles + "): choose one")
	}
	if !p.files() && (p.CRLFile != "" || len(p.AllowedCNs) > 0 || len(p.AllowedHostnames) > 0) {
		fault("{--peer-crl-file}, {--peer-cert-allowed-cn} and {--peer-cert-allowed-hostname} require " + peerFiles)
	}
}
