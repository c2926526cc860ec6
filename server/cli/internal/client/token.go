package client

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/grpc/credentials"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// clusterToken is the token of a cluster, which an administrator may use in place of certificates.
type clusterToken struct {
	file    string
	source  string // the flag or variable that has given the token
	id      string
	secret  string
	warning string      // about the file, or ""
	tls     *tls.Config // nil if no token is used
}

func (t *clusterToken) register(flags *pflag.FlagSet) {
	flags.StringVar(&t.file, "token-file", "",
		"file with a cluster token; the command then uses TLS and acts as root (env MUSTER_TOKEN_FILE, or MUSTER_TOKEN)")
}

// load reads the cluster token. If hasCertificates is true, it ignores the environment: in a member's container,
// MUSTER_TOKEN is set even if the client port uses the operator's certificates.
func (t *clusterToken) load(flags *pflag.FlagSet, env map[string]string, hasCertificates bool) (err error) {
	var token string
	switch {
	case flags.Changed("token-file"):
		t.source = "--token-file"
		token, err = config.ReadToken(t.file)
		t.warning = config.TokenFileWarning(t.file, token)
	case hasCertificates:
		return nil
	case env["MUSTER_TOKEN_FILE"] != "":
		t.source = "MUSTER_TOKEN_FILE"
		token, err = config.ReadToken(env[t.source])
		t.warning = config.TokenFileWarning(env[t.source], token)
	case env["MUSTER_TOKEN"] != "":
		t.source = "MUSTER_TOKEN"
		token, err = config.CheckToken(env[t.source])
	default:
		return nil
	}
	if err != nil {
		return cmdline.Usagef("%s: %w", t.source, err)
	}
	info, _ := muster.ParseToken(token) // it was checked above
	t.id, t.secret = info.ID, token
	if t.tls, err = private.TokenTLS(token); err != nil {
		return cmdline.WithHint(fmt.Errorf("%s: %s", t.source, strings.TrimPrefix(err.Error(), muster.ErrConfig.Error()+": ")), otherToken)
	}
	return nil
}

const otherToken = "Use a valid cluster token, or a certificate (--cacert, --cert and --key).\n" +
	"`muster token create` makes another cluster token; docs/operate/security/certificates.md says what to do if all are lost."

// prove adds a header to req proving that the client knows the cluster token. Only certificate and token requests over
// plain HTTP get the header; without it, the member would treat them as anonymous.
func (t *clusterToken) prove(req *http.Request) error {
	if t.secret == "" || req.URL.Scheme != "http" || req.GetBody == nil || !strings.Contains(req.URL.Path, "/v1/trust/") {
		return nil
	}
	r, err := req.GetBody()
	if err != nil {
		return err
	}
	body, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	proof, err := private.ProveToken(t.secret, body)
	req.Header.Set(adminapi.ProofHeader, proof)
	return err
}

// TokenID returns the ID of the cluster token that the client uses, or "".
func (c *Client) TokenID() string { return c.token.id }

// explain is like explainTLS, but returns advice for a client that authenticates with a cluster token, for which some
// TLS errors have a different cause.
func (t *clusterToken) explain(endpoint string, err error) error {
	untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case t.tls == nil:
	case isPlainServer(err):
		return cmdline.WithHint(fmt.Errorf("the server at %s does not use TLS, which %s implies", endpoint, t.source),
			"Write http:// before the address in --endpoint, or name an address of the member that uses TLS.")
	case ok && isPeerPort(untrusted):
		return peerPortError(endpoint)
	case ok && !strings.HasPrefix(untrusted.UnverifiedCertificates[0].Issuer.CommonName, "muster "):
		err := fmt.Errorf("the member at %s has a certificate of its own, so it doesn't accept the cluster token of %s", endpoint, t.source)
		return cmdline.WithHint(err, "Use --cacert with the authority of that certificate, and --cert and --key if the member has --tls-ca.\n"+
			"Client certificates come from that authority too, and not from `muster cert client`.")
	case ok:
		err := fmt.Errorf("the cluster token of %s does not work with the member at %s: %w", t.source, endpoint, untrusted.Err)
		return cmdline.WithHint(err, otherToken+"\nA node that has not joined yet accepts only the cluster token with which it was started.")
	}
	return nil
}

// isPeerPort reports whether e shows that the client has reached a peer port. Such a port presents a special
// certificate to callers without a cluster token.
func isPeerPort(e *tls.CertificateVerificationError) bool {
	return e.UnverifiedCertificates[0].Subject.CommonName == "this cluster requires a token"
}

func peerPortError(endpoint string) error {
	return cmdline.WithHint(fmt.Errorf("%s is a member's peer address, which is only for other members", endpoint),
		"Use its client address (--listen of `muster serve`) in --endpoint.")
}

// transportCredentials returns the credentials of gRPC for a TLS configuration.
func transportCredentials(cfg *tls.Config) credentials.TransportCredentials {
	if cfg.ServerName == "" {
		return credentials.NewTLS(cfg)
	}
	unnamed := cfg.Clone()
	unnamed.ServerName = "" // gRPC would send it as the authority of each request
	return fixedName{credentials.NewTLS(unnamed), cfg.ServerName}
}

// fixedName sends the same server name in each TLS handshake, in place of the host that was dialled.
type fixedName struct {
	credentials.TransportCredentials
	name string
}

// ClientHandshake implements credentials.TransportCredentials.
func (f fixedName) ClientHandshake(ctx context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return f.TransportCredentials.ClientHandshake(ctx, f.name, conn)
}

// Clone implements credentials.TransportCredentials.
func (f fixedName) Clone() credentials.TransportCredentials {
	return fixedName{f.TransportCredentials.Clone(), f.name}
}

// ClusterFor returns the client's connection settings, like [Client.Cluster]. If the client uses a cluster token, they
// include a newly issued certificate for the user root, which is valid for ttl.
func (c *Client) ClusterFor(ctx context.Context, ttl time.Duration) (migrationstate.Cluster, error) {
	out, err := c.Cluster()
	if err != nil || c.token.tls == nil || !strings.HasPrefix(c.Addr, "https://") {
		return out, err
	}
	issued, keyPEM, err := c.IssueWithKey(ctx, pki.Terms{User: "root", TTL: ttl})
	out.CA, out.Cert, out.Key, out.Insecure = issued.CA, issued.Certificate, string(keyPEM), false
	return out, err
}

// IssueWithKey generates a private key and requests a certificate for it from the cluster. The key is PEM-encoded.
func (c *Client) IssueWithKey(ctx context.Context, t pki.Terms) (issued admin.Certificate, key []byte, err error) {
	secret, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return issued, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(secret)
	if err != nil {
		return issued, nil, err
	}
	issued, err = c.IssueWith(ctx, secret.Public(), t)
	return issued, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

// IssuedByCluster reports whether cert names a muster cluster's built-in CA as its issuer. It verifies nothing.
func IssuedByCluster(cert *x509.Certificate) bool {
	return strings.HasPrefix(cert.Issuer.CommonName, "muster authority ")
}
