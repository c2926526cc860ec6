package virtual

import (
	"bytes"
	"net"
	"time"

	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// zoneOf returns the zone of one of the hosts n1 to n6.
func zoneOf(host string) string {
	if host <= "n3" {
		return "east"
	}
	return "west"
}

// addRelay puts a relay in front of the peer port of h, which delays the traffic with the other zone by exactly half a
// round trip. The delays of package servertest are up to twice as long on a busy connection.
func (r *regions) addRelay(h *servertest.Host) {
	target := h.Name + ":2390"
	h.Config.Node.PeerListen, h.Config.Node.PeerAdvertise = target, h.PeerAddr()
	l, err := r.Net.Node(h.Name).Listen(h.PeerAddr())
	check(r.t, err)
	r.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			from, _, _ := net.SplitHostPort(in.RemoteAddr().String())
			out, err := r.Net.Node(from).Dial(r.t.Context(), target)
			if err != nil {
				in.Close()
				continue
			}
			var delay time.Duration
			if zoneOf(from) != zoneOf(h.Name) {
				delay = r.roundTrip / 2
			}
			go forward(in, out, delay)
			go forward(out, in, delay)
		}
	}()
}

// forward copies src to dst with a delay, and closes dst.
func forward(dst, src net.Conn, delay time.Duration) {
	defer dst.Close()
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	go func() {
		defer close(chunks)
		for buf := make([]byte, 16<<10); ; {
			n, err := src.Read(buf)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buf[:n]), time.Now().Add(delay)}
		}
	}()
	for c := range chunks {
		time.Sleep(time.Until(c.due))
		_, _ = dst.Write(c.data) // if dst is broken, the other direction closes src
	}
}
