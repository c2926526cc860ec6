// Package listener accepts the connections of clients on one port, and passes each
// connection on to the gRPC server or to the HTTP server.
//
// An HTTP/2 connection can be served by grpc-go's own transport or by package http.
// The first is much faster, but answers gRPC calls only. The second serves gRPC calls
// and all other requests on one connection. So the listener does the TLS handshake and
// reads the first bytes of a connection, to find out what its client needs.
package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/musterhq/muster/internal/wait"
)

// preface is how every HTTP/2 connection begins. No HTTP/1 request begins like this.
const preface = http2.ClientPreface

// sniffTimeout bounds how long the listener waits for the preface, and for the first
// request of an HTTP/2 connection.
const sniffTimeout = 10 * time.Second

// Config configures a [Splitter]. All fields except Refused, Opened and Connected are required.
type Config struct {
	Log        *slog.Logger
	MaxStreams uint32 // concurrent streams of one HTTP/2 connection
	// Refused is called for each TLS handshake that this side refuses. It must not block.
	Refused func(client net.Addr, err error)
	// Opened is called for each new connection, and returns a callback that is called once when the connection ends.
	// The callback gets the error if the connection ended before its first request. Neither function may block.
	Opened func(host string) (closed func(error))
	// Connected is called before the first request of a connection, with its local address as handlers see it. The
	// state is nil without TLS. It must not block.
	Connected func(local net.Addr, state *tls.ConnectionState)
	// GRPCBytes and HTTPBytes count what is received and sent on the connections of
	// each server.
	GRPCBytes, HTTPBytes *ByteCounts
}

// ByteCounts counts the bytes of connections.
type ByteCounts struct{ Received, Sent atomic.Uint64 }

// Splitter accepts connections and passes each on to one of two listeners. A goroutine
// per connection does the TLS handshake and finds out the protocol, so a silent client
// delays no other client.
type Splitter struct {
	GRPC *Queue // connections of gRPC clients
	HTTP *Queue // all others, with HTTP/1 or HTTP/2

	cfg    Config
	errors clientErrors
	ports  []net.Listener
	bypass atomic.Pointer[bypass]

	stop  context.CancelFunc
	group sync.WaitGroup // all goroutines
}

// Split returns a Splitter that accepts connections from ports, which must not be empty.
// Closing the Splitter closes the ports.
func Split(cfg Config, ports ...net.Listener) *Splitter {
	ctx, stop := context.WithCancel(context.Background())
	s := &Splitter{
		GRPC: newQueue(ctx, ports[0].Addr()), HTTP: newQueue(ctx, ports[0].Addr()),
		cfg: cfg, errors: newClientErrors(cfg), ports: ports, stop: stop,
	}
	for _, p := range ports {
		s.group.Go(func() { s.accept(ctx, p) })
	}
	return s
}

// Close stops accepting, closes the connections whose protocol is not known yet, and
// waits for all goroutines. Connections that were passed on stay open.
func (s *Splitter) Close() error {
	s.stop()
	defer s.group.Wait()
	return CloseAll(s.ports)
}

// CloseAll closes listeners. It is not an error if one is closed already.
func CloseAll(ls []net.Listener) error {
	var errs []error
	for _, l := range ls {
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (s *Splitter) accept(ctx context.Context, port net.Listener) {
	for {
		c, err := port.Accept()
		if err == nil {
			s.group.Go(func() { s.sniff(ctx, c) })
			continue
		}
		// Pause and retry unless the listener is closed: the process has probably run out of file descriptors.
		if errors.Is(err, net.ErrClosed) || wait.Sleep(ctx, 50*time.Millisecond) != nil {
			return
		}
	}
}

// sniff finds out the protocol of a connection and passes the connection on. If ctx ends
// first, it closes the connection.
func (s *Splitter) sniff(ctx context.Context, c net.Conn) {
	accepted, host, closed := c, hostOf(c.RemoteAddr()), func(error) {}
	if s.cfg.Opened != nil {
		closed = s.cfg.Opened(host)
	}
	keep := context.AfterFunc(ctx, func() { accepted.Close() })
	s.awaitBypass(ctx, host)
	if optional, ok := c.(*optionalConn); ok {
		c = optional.decide()
	}
	out, to, err := s.identify(c)
	if err != nil && ctx.Err() == nil {
		s.errors.handshakeFailed(c, err)
		awaitAlertRead(c)
	}
	switch {
	case !keep():
		if err == nil {
			out.setClosed()
		}
		closed(nil)
	case err != nil:
		c.Close()
		closed(err)
	default:
		context.AfterFunc(out.closed, func() { closed(nil) })
		if to.Add(ctx, out) != nil {
			_ = out.Close() // the port is closing
		}
	}
}

// identify reads just enough of a connection to decide which server gets it. The
// connection that it returns begins with the bytes that were read.
func (s *Splitter) identify(c net.Conn) (out *conn, to *Queue, err error) {
	read, isHTTP2, err := readPreface(c)
	if err != nil {
		return nil, nil, err
	}
	s.errors.check(c, read)
	out = &conn{Conn: c, slot: slotOf(c), opened: time.Now(), head: read, bytes: s.cfg.HTTPBytes, maxWrite: httpWrite}
	out.closed, out.setClosed = context.WithCancel(context.Background())
	out.addr, out.host = c.RemoteAddr().String(), hostOf(c.RemoteAddr())
	if s.cfg.Connected != nil { // now, because an idle gRPC client sends no request for a long time
		s.cfg.Connected(out.LocalAddr(), TLSState(c))
	}
	if !isHTTP2 || offersHTTP1(c) {
		return out, s.HTTP, nil
	}
	frames, grpc, err := needsOnlyGRPC(c, s.cfg.MaxStreams)
	if err != nil {
		out.setClosed()
		return nil, nil, err
	}
	out.head = append(out.head, frames...)
	out.outgoing.Store(new(outgoing))
	if grpc {
		out.bytes, out.maxWrite, out.bypass = s.cfg.GRPCBytes, 0, &s.bypass
		return out, s.GRPC, nil
	}
	out.dropAck, out.frameLeft = true, len(preface)
	return out, s.HTTP, nil
}

// readPreface reads until it has the whole HTTP/2 preface, or a byte that differs from
// it. A connection that ends within the preface is treated as HTTP/1.
func readPreface(c net.Conn) (read []byte, isHTTP2 bool, err error) {
	if err := c.SetReadDeadline(time.Now().Add(sniffTimeout)); err != nil {
		return nil, false, err
	}
	buf := make([]byte, 0, len(preface))
	for len(buf) < len(preface) {
		n, err := c.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		if string(buf) != preface[:len(buf)] || err == io.EOF && len(buf) > 0 {
			break
		}
		if err != nil {
			return nil, false, err
		}
	}
	return buf, string(buf) == preface, c.SetReadDeadline(time.Time{})
}
