package delay

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"time"
)

const size = 5 * chunkBytes

func TestRelayDelaysBothDirectionsAndDeliversEverything(t *testing.T) {
	d := Delay{Duration: 20 * time.Millisecond}
	if took, got := roundTrip(t, &d), d.Reset(); got.Bytes != 2*size || took < 2*d.Duration {
		t.Errorf("delayed %+v in %v", got, took)
	}
}

func TestRelayLimitsBytesPerSecond(t *testing.T) {
	if took := roundTrip(t, &Delay{BytesPerSecond: 10 * size}); took < time.Second/10-maxCatchUp {
		t.Errorf("relayed %d bytes in %v", size, took)
	}
}

// roundTrip sends size bytes through a relay to an echo server, and returns the time until all are back.
func roundTrip(t *testing.T, d *Delay) time.Duration {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	relay, echo := listen(), listen()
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
	return time.Since(begin)
}
