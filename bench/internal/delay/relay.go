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
		for buf := make([]byte, chunkBytes); ; {
			n, err := src.Read(buf)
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
