package pki

import (
	"crypto/x509"
	"time"
)

// Trust lists the certificate authorities and cluster tokens that a cluster accepts. It holds no secret.
type Trust struct {
	// Version rises with each change of the authorities, cluster tokens and certificates. It is 0 before the first.
	Version uint64
	// Exclusive reports whether nodes need a cluster token or a cluster-issued certificate to connect. It is false
	// while a running cluster is still switching to token authentication.
	Exclusive bool
	// Authorities holds the certificates with which clients verify the cluster, newest first.
	// There are two during a rotation, and none before the cluster has created the first.
	// The caller must not modify them.
	Authorities []*x509.Certificate
	// Tokens lists the cluster tokens that were added to the cluster, oldest first. Old expired tokens are left out.
	Tokens []TokenInfo
}

// TokenInfo describes a cluster token without revealing it.
type TokenInfo struct {
	ID      string    `json:"id"`
	Added   time.Time `json:"added,omitzero"`   // when it was added to the cluster
	Expires time.Time `json:"expires,omitzero"` // zero: never
	Revoked bool      `json:"revoked,omitempty"`
	Origin  Origin    `json:"origin,omitzero"`  // zero for the cluster's first token
	Witness Witness   `json:"witness,omitzero"` // zero unless it is a witness token
}

// Witness describes the one node that may join with a witness token.
type Witness struct {
	Cluster string `json:"cluster"` // the name of the cluster
	Name    string `json:"name"`
	Addr    string `json:"addr"` // host:port at which the members dial the witness
	Zone    string `json:"zone,omitempty"`
}

// Certificates lists the client certificates of a cluster that have not expired.
type Certificates struct {
	Certificates []CertificateInfo `json:"certificates"` // oldest first
	// Incomplete is set if the list may be missing certificates: those that are newer than the backup from which the
	// cluster was restored, and those that release 0.3.0 issued. They are listed only after their first use.
	Incomplete bool `json:"incomplete,omitempty"`
}

// CertificateInfo describes a client certificate and all its renewals. Serial, Issued, Expires and Authority refer to
// the newest renewal. User and the times are zero for an unknown certificate that was revoked by serial number.
type CertificateInfo struct {
	Serial    string    `json:"serial"` // in hexadecimal
	User      string    `json:"user"`
	Issued    time.Time `json:"issued,omitzero"`
	Expires   time.Time `json:"expires,omitzero"`
	Authority string    `json:"authority"` // the ID of the authority that has signed it
	Renewals  int       `json:"renewals,omitempty"`
	Revoked   bool      `json:"revoked,omitempty"`
	Origin    Origin    `json:"origin,omitzero"`
	Ends      time.Time `json:"ends,omitzero"`   // no renewal is valid after it; zero: renewals are not limited
	Proxy     bool      `json:"proxy,omitempty"` // see [Terms]
}

// Terms describes a client certificate that is to be issued.
type Terms struct {
	// User is the certificate's common name. Exactly one of User and Proxy must be set.
	User string
	// Proxy requests a certificate without a common name, which etcd's grpc-proxy requires. Such a certificate
	// identifies no user, and can't be used to obtain certificates or cluster tokens.
	Proxy bool
	// TTL is how long the certificate, and each renewal, is valid.
	TTL time.Duration
	// MaxTTL is the time from now until the certificate's final expiry, which no renewal can extend. 0 means no limit.
	// A certificate with a limit passes it on to the certificates obtained with it, and can't add cluster tokens.
	MaxTTL time.Duration
}

// Includes reports whether a serial number belongs to c or one of its renewals. A renewal changes only the last 16
// digits. The number must be in the same format as c.Serial.
func (c CertificateInfo) Includes(serial string) bool {
	shared := len(serial) - 16
	return shared > 0 && len(serial) == len(c.Serial) && serial[:shared] == c.Serial[:shared]
}

// Origin says who has obtained a certificate or added a cluster token.
type Origin struct {
	// By is "token ID", "certificate SERIAL", "user NAME" or "anonymous". It is empty if the caller is unknown.
	By string `json:"by,omitempty"`
	// Member and Address are set only if this certificate or cluster token can be traced back to an unauthenticated
	// request, possibly through other credentials. They are the ID and the local address of the member that served it.
	Member  string `json:"member,omitempty"`
	Address string `json:"address,omitempty"`
	// Via lists the non-root users whose certificates were used, directly or indirectly, to obtain this credential
	// while authentication was disabled. That was possible until release 0.6.0. Enabling authentication clears Via if
	// all these users have the root role, and revokes the credential otherwise. The names are URL-escaped and
	// comma-separated.
	Via string `json:"via,omitempty"`
}

// Anonymous reports whether a certificate or cluster token can be traced back to an unauthenticated caller. Such a
// credential is revoked once o.Address starts to require authentication.
func (o Origin) Anonymous() bool { return o.Address != "" }
