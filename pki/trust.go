package pki

import (
	"crypto/x509"
	"net/url"
	"strings"
	"time"
)

// Trust lists the certificate authorities and cluster tokens that a cluster accepts. It holds no secret.
type Trust struct {
	// Version rises with each change of the authorities, cluster tokens and certificates. It is 0 before the first.
	Version uint64
	// Exclusive reports whether only nodes with a cluster token or a certificate of the cluster can connect. It is
	// false while a running cluster moves to the token.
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
	// Incomplete reports that the list may lack certificates, because release 0.3.0, which doesn't record the
	// certificates it issues, has created an authority or changed the cluster tokens. A certificate from that release
	// is listed only once it has been used.
	Incomplete bool `json:"incomplete,omitempty"`
}

// CertificateInfo describes a client certificate together with all its renewals. Serial, Issued, Expires
// and Authority are those of the newest renewal. If a certificate was not listed before it was revoked
// by its serial number, User and the times are zero.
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
	// User is the common name. It must be empty if Proxy is set, and only then.
	User string
	// Proxy asks for a certificate without a common name, as etcd's grpc-proxy needs it. Such a certificate stands for
	// no user, and can't obtain certificates or cluster tokens.
	Proxy bool
	// TTL is how long the certificate, and each renewal, is valid.
	TTL time.Duration
	// MaxTTL is the time from now until the certificate's final expiry, which no renewal can extend. 0 means no limit.
	// A certificate with a limit passes it on to the certificates obtained with it, and can't add cluster tokens.
	MaxTTL time.Duration
}

// Includes reports whether serial, written as in c.Serial, identifies the certificate c or one of its renewals. Their
// serial numbers differ only in the last 16 digits.
func (c CertificateInfo) Includes(serial string) bool {
	shared := len(serial) - 16
	return shared > 0 && len(serial) == len(c.Serial) && serial[:shared] == c.Serial[:shared]
}

// Obtained reports whether c was used to obtain the certificate or cluster token whose origin is o.
func (c CertificateInfo) Obtained(o Origin) bool {
	serial, ok := strings.CutPrefix(o.By, "certificate ")
	return ok && c.Includes(serial)
}

// Origin says who has obtained a certificate or added a cluster token.
type Origin struct {
	// By is "token ID", "certificate SERIAL", "user NAME" or "anonymous". It is empty if the caller is unknown.
	By string `json:"by,omitempty"`
	// Member and Address are set if a caller without credentials obtained this certificate or cluster token, either
	// directly or by way of another certificate or token. They are the ID of the member that served that caller, and
	// the address at which it did. Otherwise both are empty.
	Member  string `json:"member,omitempty"`
	Address string `json:"address,omitempty"`
	// Via names the users other than root whose certificates were used to obtain this one, directly or indirectly,
	// while authentication was disabled. When it is enabled, the certificate or cluster token is revoked unless all of
	// them have the role root; otherwise Via is cleared. The names are escaped as in a URL, and separated by commas.
	Via string `json:"via,omitempty"`
}

// Users returns the names in o.Via.
func (o Origin) Users() (names []string) {
	for escaped := range strings.FieldsFuncSeq(o.Via, func(r rune) bool { return r == ',' }) {
		name, _ := url.PathUnescape(escaped) // the cluster has escaped it
		names = append(names, name)
	}
	return names
}

// Anonymous reports whether a certificate or cluster token was obtained, directly or indirectly, by an unauthenticated
// caller. It is then revoked when o.Address no longer admits such callers.
func (o Origin) Anonymous() bool { return o.Address != "" }

// Users is a point-in-time view of the users that client certificates authenticate. *kv.Auth implements it.
type Users interface {
	// Enabled reports whether authentication is enabled. Otherwise every certificate acts as root.
	Enabled() bool
	// Users returns the names of all users, sorted.
	Users() []string
	// HasRole reports whether the user exists and has the role. The role "root" may obtain credentials.
	HasRole(user, role string) bool
}
