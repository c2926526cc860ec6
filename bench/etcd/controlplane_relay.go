package main

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"time"
)

// callTimer relays gRPC connections without TLS, and measures the latency of their unary calls. The metrics of
// kube-apiserver can't give a median, because their first bucket ends at 5 ms.
type callTimer struct {
	mu   sync.Mutex
	took []time.Duration
}

// take returns the latencies of the calls that have ended since the last take.
func (t *callTimer) take() []time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	took := t.took
	t.took = nil
	return took
}

// serve relays each connection to the address, until the listener is closed.
func (t *callTimer) serve(l net.Listener, address string) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		if server, err := net.Dial("tcp", address); err != nil {
			client.Close()
		} else {
			go t.relay(client, server)
		}
	}
}

// relay copies data in both directions until one side closes its connection. It times each gRPC call from the client's
// END_STREAM flag to the server's, or to a reset of the stream. Watches are not timed, because their clients never send
// END_STREAM.
func (t *callTimer) relay(client, server net.Conn) {
	var sent sync.Map // stream ID -> time.Time
	begin := func(stream uint32) { sent.Store(stream, time.Now()) }
	end := func(stream uint32) {
		if at, ok := sent.LoadAndDelete(stream); ok {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.took = append(t.took, time.Since(at.(time.Time)))
		}
	}
	pass := func(to, from net.Conn, frames *frameScanner) {
		defer to.Close()
		_, _ = io.Copy(io.MultiWriter(frames, to), from) // the other side sees a closed connection
	}
	go pass(server, client, &frameScanner{skip: len(clientPreface), ended: begin, reset: end})
	pass(client, server, &frameScanner{ended: end, reset: end})
}

// Constants of HTTP/2, from RFC 9113.
const (
	clientPreface    = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	frameHeaderBytes = 9
	dataFrame        = 0
	headersFrame     = 1
	resetFrame       = 3
	endStreamFlag    = 1
)

// frameScanner finds the ends of streams in one direction of an HTTP/2 connection.
type frameScanner struct {
	ended, reset func(stream uint32)
	skip         int    // bytes before the next frame
	header       []byte // of the next frame, as far as it has arrived
}

func (s *frameScanner) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := min(s.skip, len(rest))
		s.skip, rest = s.skip-n, rest[n:]
		n = min(frameHeaderBytes-len(s.header), len(rest))
		s.header, rest = append(s.header, rest[:n]...), rest[n:]
		if len(s.header) < frameHeaderBytes {
			break
		}
		switch kind, flags, stream := s.header[3], s.header[4], binary.BigEndian.Uint32(s.header[5:]); {
		case kind == resetFrame:
			s.reset(stream)
		case (kind == dataFrame || kind == headersFrame) && flags&endStreamFlag != 0:
			s.ended(stream)
		}
		s.skip, s.header = int(binary.BigEndian.Uint32(s.header)>>8), s.header[:0]
	}
	return len(p), nil
}
