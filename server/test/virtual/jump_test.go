package virtual

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// compactedFor returns the revision with which h ends a watch that begins at the given revision, or 0 if it doesn't.
func compactedFor(t *testing.T, h *servertest.Host, from int64) int64 {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	stream, err := pb.NewWatchClient(h.Conn()).Watch(ctx)
	check(t, err)
	create := &pb.WatchCreateRequest{Key: []byte("probe"), StartRevision: from}
	check(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	for {
		if r, err := stream.Recv(); err != nil || r.Canceled {
			return r.GetCompactRevision()
		}
	}
}

func TestSecondRestoreBeginsAboveTheFirstWithAnyClock(t *testing.T) {
	for _, year := range []int{1970, 2027, 2200} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			file, seen := saveWithFormat2(t, c, snapshot.Etcd), int64(kv.MinJump)
			offset := time.Until(time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC))
			for range 2 {
				h := c.AddFounders(1)[0]
				h.SetClockOffset(offset)
				restoreFile(t, file, h)
				start(t, h)
				first := compactedFor(t, h, seen)
				if first <= seen || first >= kv.JumpLimit {
					t.Fatalf("in %d, a watch at revision %d ends with the compacted revision %d", year, seen, first)
				}
				time.Sleep(2 * time.Second)
				seen = first + 40_000 // as many writes as a cluster manages in that time
				h.Kill()
			}
		})
	}
}

func TestNobodyIsServedBeforeTheJumpEvenIfTheLeaderFails(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		file, hosts := saveWithFormat2(t, c, snapshot.Native), c.AddFounders(3)
		restoreFile(t, file, hosts...)
		var allowed atomic.Bool
		for _, h := range hosts {
			h.SetCommandHook(func(command []byte) []byte {
				if !allowed.Load() && command[0] == kv.EncodeJump(0)[0] {
					return kv.EncodeJump(0) // which the store refuses
				}
				return command
			})
			check(t, h.Start())
		}
		time.Sleep(10 * time.Second)
		leader, ctx, probe := c.Leader(), t.Context(), []byte("probe")
		for _, h := range hosts {
			keys, leases, maintenance := pb.NewKVClient(h.Conn()), pb.NewLeaseClient(h.Conn()), pb.NewMaintenanceClient(h.Conn())
			served := func(_ any, err error) bool { return err == nil }
			_, saveErr := (&snapshot.Download{Conn: h.Conn()}).Stream(ctx, new(strings.Builder))
			for request, served := range map[string]bool{
				"serializable read": served(keys.Range(ctx, &pb.RangeRequest{Key: probe, Serializable: true})),
				"put":               served(keys.Put(ctx, &pb.PutRequest{Key: probe})),
				"list of leases":    served(leases.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
				"hash":              served(maintenance.HashKV(ctx, &pb.HashKVRequest{})),
				"snapshot":          saveErr == nil,
				"du":                served(h.Get(ctx, "/v1/du")),
				"readyz":            served(h.Get(ctx, "/readyz")),
			} {
				if served {
					t.Errorf("%s: the %s has succeeded", h.Name, request)
				}
			}
			if st, err := maintenance.Status(ctx, &pb.StatusRequest{}); err != nil || st.Header.Revision != 0 {
				t.Errorf("%s: the status is %v, %v", h.Name, st, err)
			}
			if why, _ := h.Get(ctx, "/v1/why"); !strings.Contains(why, "jump of the revision") {
				t.Errorf("%s: why says %s", h.Name, why)
			}
		}

		leader.Kill()
		time.Sleep(5 * time.Second)
		allowed.Store(true)
		first := compactedFor(t, c.Running()[0], 100)
		for _, h := range c.Running() {
			r, err := pb.NewKVClient(h.Conn()).Range(ctx, &pb.RangeRequest{Key: probe})
			if err != nil || first < kv.MinJump || r.Header.Revision != first {
				t.Errorf("%s: got %v, %v after a jump to %d", h.Name, r, err, first)
			}
		}
	})
}
