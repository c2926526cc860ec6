package delay

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"time"
)

func TestRelayDelaysBothDirectionsAndDeliversEverything(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	const size = 5 * chunkBytes
	d, relay, echo := Delay{Duration: 20 * time.Millisecond}, listen(), listen()
	go d.Relay(relay, echo.Addr().String())
	go func() {
		if conn, err := echo.Accept(); err == nil {
			io.CopyN(conn, conn, size)
			conn.Close()
		}
	}()
	conn, err := net.Dial("tcp", relay.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	sent, begin := make([]byte, size), time.Now()
	rand.Read(sent)
	go conn.Write(sent)
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("got %d bytes and %v, want the %d that were sent", len(got), err, size)
	}
	if got, took := d.Reset(), time.Since(begin); got.Bytes != 2*size || took < 2*d.Duration {
		t.Errorf("delayed %+v in %v", got, took)
	}
}
