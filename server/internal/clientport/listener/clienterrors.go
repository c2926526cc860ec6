package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/internal/wording"
)

// SpeaksTLS is the start of the error text that a plain HTTP request gets on a TLS port.
const SpeaksTLS = "This port speaks TLS"

// clientErrors logs clients that can't be served because of the protocol that they
// speak. It logs each kind of error at most once in 10 seconds.
type clientErrors struct {
	log                                     *slog.Logger
	refused                                 func(net.Addr, error) // see Config.Refused
	plainToTLS, tlsToPlain, failedHandshake *rate.Sometimes
}

func newClientErrors(cfg Config) clientErrors {
	sometimes := func() *rate.Sometimes { return &rate.Sometimes{Interval: 10 * time.Second} }
	return clientErrors{cfg.Log, cfg.Refused, sometimes(), sometimes(), sometimes()}
}

// handshakeFailed logs why a TLS handshake failed. It ignores connections without TLS,
// timeouts and disconnects: a client that connects and sends nothing is usually the probe
// of a load balancer.
//
// A connection reset is still logged, which is probably why etcdctl with several endpoints sometimes causes a warning.
func (e *clientErrors) handshakeFailed(c net.Conn, err error) {
	secure, ok := c.(*tls.Conn)
	var network net.Error
	if !ok || errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.As(err, &network) && network.Timeout() {
		return
	}
	from := c.RemoteAddr().String()
	var plain tls.RecordHeaderError
	var own *configError
	switch {
	case errors.As(err, &plain):
		e.plainToTLS.Do(func() {
			e.log.Warn("a client connected without TLS, but this port requires TLS: use https:// in the client",
				"from", from, "addr", c.LocalAddr().String())
		})
		if isHTTP1(string(plain.RecordHeader[:])) {
			const header = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n"
			_, _ = io.WriteString(secure.NetConn(), header+SpeaksTLS+": use https://\nTo open the console in a browser, run `muster console`.\n")
		}
	case errors.As(err, &own):
		e.failedHandshake.Do(func() {
			e.log.Error("clients can't connect: this server can't load its certificates", "err", own.error)
		})
	default:
		if _, remote := errors.AsType[*net.OpError](err); !remote && e.refused != nil {
			e.refused(c.RemoteAddr(), err)
		}
		e.failedHandshake.Do(func() { e.log.Warn("a client's TLS handshake failed", "from", from, "err", err) })
	}
}

// check logs a warning if a client starts a TLS handshake on a port without TLS. read
// holds the first bytes of the connection.
func (e *clientErrors) check(c net.Conn, read []byte) {
	if TLSState(c) == nil && strings.HasPrefix(string(read), "\x16\x03") { // a TLS record with a handshake
		e.tlsToPlain.Do(func() {
			e.log.Warn(wording.Expand("a client connected with TLS, but this port has no TLS: use http:// in the client, "+
				"or give this server {--tls-cert} and {--tls-key}"), "from", c.RemoteAddr().String(), "addr", c.LocalAddr().String())
		})
	}
}

// isHTTP1 reports whether the first five bytes of a connection begin an HTTP/1 request.
func isHTTP1(head string) bool {
	return slices.Contains([]string{"GET /", "HEAD ", "POST ", "PUT /", "DELET", "OPTIO"}, head)
}
