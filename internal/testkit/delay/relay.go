package delay

import (
	"bytes"
	"net"
	"sync"
	"time"
)

// For each direction of a connection, the relay buffers at most maxChunks chunks of up to chunkBytes each.
const (
	chunkBytes = 64 << 10
	maxChunks  = 256
)

// maxCatchUp limits bursts on a rate-limited connection. After a pause, the connection may send at once as many bytes
// as its rate allows in this time.
const maxCatchUp = 20 * time.Millisecond

// Relay forwards the connections of l to the TCP address target, and delays each direction by d.Duration.
// It returns when l is closed. A connection ends when one of its sides closes it.
func (d *Delay) Relay(l net.Listener, target string) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer in.Close()
			out, err := net.Dial("tcp", target)
			if err != nil {
				return // the caller sees a closed connection, and tries again
			}
			var wg sync.WaitGroup
			wg.Go(func() { d.forward(in, out) })
			d.forward(out, in)
			wg.Wait()
		}()
	}
}

// forward copies src to dst, and closes dst. It keeps reading while data waits, so that the delays of
// consecutive messages overlap as they do on a wire.
func (d *Delay) forward(dst, src net.Conn) {
	defer dst.Close()
	type chunk struct {
		data []byte
		read time.Time
	}
	chunks := make(chan chunk, maxChunks)
	go func() {
		defer close(chunks)
		var sent time.Time // when the link has carried the last chunk
		for buf := make([]byte, chunkBytes); ; {
			n, err := src.Read(buf)
			sent = d.carry(n, sent)
			if n > 0 {
				chunks <- chunk{bytes.Clone(buf[:n]), time.Now()}
			}
			if err != nil {
				return
			}
		}
	}()
	for c := range chunks {
		d.wait(c.read)
		d.bytes.Add(int64(len(c.data)))
		_, _ = dst.Write(c.data) // if dst is broken, the other direction closes src
	}
}

// carry sleeps for the time needed to send n bytes at the bandwidth limit, and returns the finishing time, to be passed
// to the next call. The relay doesn't read meanwhile, which slows the sender down.
func (d *Delay) carry(n int, previous time.Time) time.Time {
	if d.BytesPerSecond == 0 {
		return previous
	}
	// Let the sender catch up after oversleeping on a busy machine, but only by maxCatchUp, so that idle time doesn't
	// turn into a large burst.
	if earliest := time.Now().Add(-maxCatchUp); previous.Before(earliest) {
		previous = earliest
	}
	end := previous.Add(time.Duration(n) * time.Second / time.Duration(d.BytesPerSecond))
	Sleep(time.Until(end))
	return end
}

// Limit returns a connection whose writes are limited to d.BytesPerSecond. Unlike [Delay.Relay], it adds no buffer.
func (d *Delay) Limit(c net.Conn) net.Conn { return &limitedConn{Conn: c, link: d} }

type limitedConn struct {
	net.Conn
	link *Delay

	mu   sync.Mutex
	sent time.Time // when the link has carried the last write
}

// Write implements net.Conn.
func (c *limitedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent = c.link.carry(len(p), c.sent)
	return c.Conn.Write(p)
}
