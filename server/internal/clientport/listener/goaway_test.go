package listener

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"testing"

	"golang.org/x/net/http2"
)

// writeConn is a connection that is only written to.
type writeConn struct {
	net.Conn
	to *bytes.Buffer
}

func (c writeConn) Write(b []byte) (int, error) { return c.to.Write(b) }

// GOAWAY must split neither a frame nor a block of headers, wherever gRPC's writes end.
func TestGoAwayIsInsertedBetweenFrames(t *testing.T) {
	var frames bytes.Buffer
	f := http2.NewFramer(&frames, nil)
	if err := errors.Join(f.WriteSettingsAck(), f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: []byte("ab")}),
		f.WriteContinuation(1, true, []byte("c")), f.WriteData(1, true, make([]byte, 300))); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{1, 7, 20} {
		for wantedAt := 0; wantedAt < frames.Len(); wantedAt += size {
			var sent bytes.Buffer
			c, o := &conn{Conn: writeConn{to: &sent}, bytes: new(ByteCounts)}, new(outgoing)
			c.outgoing.Store(o)
			written := 0
			for part := range slices.Chunk(frames.Bytes(), size) {
				o.wanted.Store(written >= wantedAt)
				n, _ := c.Write(part)
				written += n
			}
			goAways := 0
			for r := http2.NewFramer(nil, &sent); sent.Len() > 0; {
				frame, err := r.ReadFrame()
				if err != nil {
					t.Fatalf("writes of %d bytes, GOAWAY wanted at %d: %v", size, wantedAt, err)
				}
				if frame.Header().Type == http2.FrameGoAway {
					goAways++
				}
			}
			if goAways != 1 {
				t.Fatalf("writes of %d bytes, GOAWAY wanted at %d: sent %d", size, wantedAt, goAways)
			}
		}
	}
}
