package servertest

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// withZoneDelay adds c.ZoneDelay of latency to conn if addr belongs to a peer outside the dialling host's zone.
func (c *Cluster) withZoneDelay(ctx context.Context, conn net.Conn, from *Host, addr string) net.Conn {
	inOtherZone := func(h *Host) bool { return h.PeerAddr() == addr && h.Config.Node.Zone != from.Config.Node.Zone }
	if c.ZoneDelay == 0 || !slices.ContainsFunc(c.Hosts(), inOtherZone) {
		return conn
	}
	_ = wait.Sleep(ctx, 2*c.ZoneDelay) // TCP's handshake; the caller notices the end of ctx
	near, far := net.Pipe()
	c.copyDelayed(conn, far)
	c.copyDelayed(far, conn)
	return near
}

// copyDelayed copies src to dst in the background, adding latency without limiting throughput. It closes dst at EOF.
func (c *Cluster) copyDelayed(dst, src net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 1024)
	c.processes.Go(func() {
		defer close(inFlight)
		buf := make([]byte, 4<<10)
		for n, err := src.Read(buf); err == nil; n, err = src.Read(buf) {
			inFlight <- packet{slices.Clone(buf[:n]), time.Now().Add(c.ZoneDelay)}
		}
	})
	c.processes.Go(func() {
		defer dst.Close()
		for p := range inFlight {
			time.Sleep(time.Until(p.due))
			_, _ = dst.Write(p.data) // the reader of dst notices a failure
		}
	})
}
