package listener

import (
	"crypto/tls"
	"io"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// WithTLS returns a listener whose connections speak TLS. The first Read of a
// connection does the handshake. config returns the configuration for one handshake;
// it fails if this server's own files can't be used.
//
// If optional is set, the listener also accepts clients that speak plain text, and must be passed to [Split].
func WithTLS(l net.Listener, optional bool, config func(*tls.ClientHelloInfo) (*tls.Config, error)) net.Listener {
	cfg := &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			if c, ok := hello.Conn.(*offeringConn); ok {
				c.http1 = slices.Contains(hello.SupportedProtos, "http/1.1")
			}
			c, err := config(hello)
			if err != nil {
				return nil, &configError{err}
			}
			return c, nil
		},
	}
	return tlsListener{l, cfg, optional}
}

type tlsListener struct {
	net.Listener
	cfg      *tls.Config
	optional bool // clients may also speak plain text
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if l.optional {
		return &optionalConn{Conn: c, cfg: l.cfg}, nil
	}
	return tls.Server(&offeringConn{Conn: c}, l.cfg), nil
}

// offeringConn records whether the client also offered HTTP/1.1. Such a client is a proxy, a browser or a general HTTP
// library, and may send non-gRPC requests.
type offeringConn struct {
	net.Conn
	http1 bool // set by the TLS handshake
}

func offersHTTP1(c net.Conn) bool {
	t, ok := c.(*tls.Conn)
	if !ok {
		return false
	}
	o, ok := t.NetConn().(*offeringConn)
	return ok && o.http1
}

// These limit how long awaitAlertRead waits, and how much it reads.
const (
	alertTimeout      = 500 * time.Millisecond
	maxDiscardedBytes = 4 << 20
)

// awaitAlertRead waits briefly after a failed handshake, so that the client can read the TLS alert and disconnect. A
// TLS 1.3 client sends its request before it learns that its certificate was rejected. Closing right away could fail
// that write, and the client would report only "broken pipe".
func awaitAlertRead(c net.Conn) {
	t, ok := c.(*tls.Conn)
	if !ok {
		return
	}
	if state := t.ConnectionState(); state.HandshakeComplete || state.Version < tls.VersionTLS13 {
		return
	}
	if t.SetReadDeadline(time.Now().Add(alertTimeout)) == nil {
		_, _ = io.CopyN(io.Discard, t.NetConn(), maxDiscardedBytes) // the caller closes the connection in any case
	}
}

// configError is an error in this server's own TLS configuration, not the client's.
type configError struct{ error }

// Unwrap returns the error of the configuration.
func (e *configError) Unwrap() error { return e.error }

// TLSState returns the TLS state of a connection accepted by a [Splitter], or nil for a plaintext connection.
func TLSState(c net.Conn) *tls.ConnectionState {
	if own, ok := c.(*conn); ok {
		c = own.Conn
	}
	if t, ok := c.(*tls.Conn); ok {
		s := t.ConnectionState()
		return &s
	}
	return nil
}

// Credentials returns gRPC server credentials for connections from a [Splitter]. The Splitter has already done the TLS
// handshake, so the credentials only expose the client's certificate to the handlers.
func Credentials() credentials.TransportCredentials {
	return connCredentials{insecure.NewCredentials()}
}

type connCredentials struct {
	credentials.TransportCredentials
}

// ServerHandshake implements credentials.TransportCredentials.
func (h connCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if state := TLSState(c); state != nil {
		return c, credentials.TLSInfo{
			State:          *state,
			CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
		}, nil
	}
	return h.TransportCredentials.ServerHandshake(c)
}

// Clone implements credentials.TransportCredentials.
func (h connCredentials) Clone() credentials.TransportCredentials { return Credentials() }
