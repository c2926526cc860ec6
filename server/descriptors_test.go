package server_test

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func withFewDescriptors(h *servertest.Host) { h.SetDescriptorLimit(256) }

// connectSilently opens n connections that send nothing, and returns how many of them are open.
func connectSilently(t *testing.T, c *servertest.Cluster, addr string, n int) (open *atomic.Int32) {
	open = new(atomic.Int32)
	for range n {
		conn, err := c.Net.Node("flood").Dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		open.Add(1)
		go func(conn net.Conn) {
			io.Copy(io.Discard, conn)
			conn.Close()
			open.Add(-1)
		}(conn)
		time.Sleep(2 * time.Millisecond)
	}
	time.Sleep(time.Second)
	return open
}

func TestSilentConnectionsLeaveDescriptorsFree(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) {
			withFewDescriptors(h)
			h.Config.ListenMetrics = h.Name + ":2381"
		})[0]
		for addr, most := range map[string]int32{h.ClientAddr(): 112, h.Config.ListenMetrics: 112, h.PeerAddr(): 16} {
			if open := connectSilently(t, c, addr, 300).Load(); open > most {
				t.Errorf("%d connections to %s are open, want at most %d", open, addr, most)
			}
			putVersion(t, h, addr)
			awaitReason(t, "descriptor_limit", h)
		}
	})
}

func TestWatchesLeaveRoomForProbes(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, withFewDescriptors)[0]
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var watches []pb.Watch_WatchClient
		var refusal error
		for range 130 {
			w, err := pb.NewWatchClient(c.Dial(h.ClientAddr(), nil)).Watch(ctx)
			if err == nil {
				w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}})
				_, err = w.Recv()
			}
			if refusal = err; err == nil {
				watches = append(watches, w)
			}
		}
		if len(watches) != 96 || refusal == nil || !strings.Contains(refusal.Error(), "256 file descriptors") {
			t.Errorf("%d watches are open; the last one got %v", len(watches), refusal)
		}
		if _, err := h.Get(ctx, "/health"); err != nil {
			t.Error(err)
		}
		connectSilently(t, c, h.ClientAddr(), 100)
		putVersion(t, h, "seen by all")
		for _, w := range watches {
			if resp, err := w.Recv(); err != nil || len(resp.Events) != 1 {
				t.Fatalf("a watch got %v, %v", resp, err)
			}
		}
	})
}
