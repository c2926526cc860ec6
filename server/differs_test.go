package server_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// corrupt makes h store another value under the key "k" than the other members.
func corrupt(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
	t.Helper()
	h.SetCommandHook(func(command []byte) []byte { return []byte(strings.ReplaceAll(string(command), "right", "wrong")) })
	put := &pb.PutRequest{Key: []byte("k"), Value: []byte("right")}
	if _, err := pb.NewKVClient(c.Leader().Conn()).Put(t.Context(), put); err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// firstError returns the first error of a stream.
func firstError[T any](stream interface{ Recv() (T, error) }, err error) error {
	for err == nil {
		_, err = stream.Recv()
	}
	return err
}

const differsText = "differs from that of"

func wantDiffers(t *testing.T, request string, err error) {
	t.Helper()
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), differsText) {
		t.Errorf("%s: %v, want Unavailable with the cause", request, err)
	}
}

// wantNoData checks that h refuses all requests that read its store, whether or not it has a quorum.
func wantNoData(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	kv, leases := pb.NewKVClient(h.Conn()), pb.NewLeaseClient(h.Conn())
	get := &pb.RangeRequest{Key: []byte("k"), Serializable: true}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: get}}}}
	for request, err := range map[string]error{
		"serializable range": errorOf(kv.Range(ctx, get)),
		"range":              errorOf(kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")})),
		"range stream":       firstError(kv.RangeStream(ctx, get)),
		"txn":                errorOf(kv.Txn(ctx, txn)),
		"put":                errorOf(kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), PrevKv: true})),
		"watch":              firstError(pb.NewWatchClient(h.Conn()).Watch(ctx)),
		"lease":              errorOf(leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})),
		"leases":             errorOf(leases.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
	} {
		wantDiffers(t, request, err)
	}
	for path, body := range map[string]string{
		"/v3/kv/range":     `{"key":"aw==","serializable":true}`,
		"/console/api/get": `{"key":"aw=="}`,
	} {
		req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+h.ClientAddr()+path, strings.NewReader(body))
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("X-Requested-With", "test")
		resp, err := c.HTTP(nil).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(text), differsText) {
			t.Errorf("%s: status %d: %s", path, resp.StatusCode, text)
		}
	}
}

func TestDifferingMemberServesNoData(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		ctx := t.Context()
		c.Found(3, nil)
		bad := c.Followers()[0]
		watch, err := pb.NewWatchClient(bad.Conn()).Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
		if err := watch.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
			t.Fatal(err)
		}
		corrupt(t, c, bad)
		wantDiffers(t, "open watch", firstError(watch, nil))
		wantNoData(t, c, bad)
		client := etcdClientOf(t, c, c.Hosts()...)
		for range 9 { // etcd's client takes its endpoints in turn
			if resp, err := client.Get(ctx, "k", clientv3.WithSerializable()); err != nil || string(resp.Kvs[0].Value) != "right" {
				t.Fatalf("a client with all endpoints reads %v, %v", resp, err)
			}
		}
		for _, path := range []string{"/v1/du", "/v1/quotas"} {
			if text, err := bad.Get(ctx, path); err == nil || !strings.Contains(err.Error()+text, differsText) {
				t.Errorf("%s: %s, %v", path, text, err)
			}
		}
		lease, err := client.Grant(ctx, 60)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := etcdClientOf(t, c, bad).KeepAliveOnce(ctx, lease.ID); err != nil {
			t.Errorf("the member doesn't pass a renewal to the leader: %v", err)
		}
		if _, err := pb.NewMaintenanceClient(bad.Conn()).HashKV(ctx, &pb.HashKVRequest{}); err != nil {
			t.Errorf("the operator can't inspect the member: %v", err)
		}

		for _, h := range c.Running() {
			h.KillAndWait()
		}
		if err := bad.Start(); err != nil {
			t.Fatal(err)
		}
		wantNoData(t, c, bad)
		for _, h := range c.Hosts() {
			if h != bad {
				h.Launch()
			}
		}
		time.Sleep(time.Minute)
		wantNoData(t, c, bad)
		if _, err := pb.NewClusterClient(bad.Conn()).MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 1}); status.Code(err) != codes.NotFound {
			t.Errorf("the operator can't change the membership through the member: %v", err)
		}
	})
}

func TestCorruptionCheckStopsTheReadsOfTheWrongMember(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Found(3, func(h *servertest.Host) {
			h.Config.NoDataComparison, h.Config.CorruptCheck.Every = true, 10*time.Second
		})
		bad, sound := c.Followers()[0], c.Followers()[1]
		corrupt(t, c, bad)
		time.Sleep(20 * time.Second)
		wantNoData(t, c, bad)
		if _, err := pb.NewKVClient(sound.Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")}); err != nil {
			t.Errorf("a sound member serves no reads under the alarm: %v", err)
		}
	})
}

// The comparison of the unversioned state includes this member in neither case, so it must not have to clear the mark.
func TestRestartedMemberServesOnceItsKeysAgree(t *testing.T) {
	for name, lagging := range map[string]bool{"only the corruption check": false, "lagging under load": true} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				c.LinkDelay = func(_, _ string) time.Duration { return 30 * time.Millisecond }
				c.Found(3, func(h *servertest.Host) {
					if !lagging {
						h.Config.NoDataComparison, h.Config.CorruptCheck.Every = true, 30*time.Second
					}
				})
				bad := c.Followers()[0]
				corrupt(t, c, bad)
				time.Sleep(40 * time.Second)
				if lagging {
					bad.SetApplyDelay(5 * time.Millisecond)
					bad.SetLatency(20 * time.Millisecond)
					bad.SetSyncDelay(30 * time.Millisecond)
					defer writeSteadily(t.Context(), pb.NewKVClient(c.Leader().Conn()))()
				}
				bad.Stop()
				if err := bad.Start(); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if err := bad.Server().Ready(ctx); !errors.Is(err, muster.ErrStateDiffers) {
					t.Errorf("Ready: %v, want ErrStateDiffers", err)
				}
				overwriteCorruption(t, c.Leader())
				time.Sleep(time.Minute)
				if _, err := pb.NewKVClient(bad.Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")}); err != nil {
					t.Error(err)
				}
				if err := bad.Server().Ready(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// writeSteadily starts a write every 20 ms until stop is called.
func writeSteadily(ctx context.Context, kv pb.KVClient) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			group.Go(func() { _, _ = kv.Put(ctx, &pb.PutRequest{Key: []byte("load")}) })
		}
	})
	return func() {
		cancel()
		group.Wait()
	}
}

// overwriteCorruption undoes [corrupt]. It clears the alarms, overwrites the key, and compacts the key's history.
func overwriteCorruption(t *testing.T, h *servertest.Host) {
	t.Helper()
	ctx, kv, maintenance := t.Context(), pb.NewKVClient(h.Conn()), pb.NewMaintenanceClient(h.Conn())
	alarms, err := maintenance.Alarm(ctx, &pb.AlarmRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range alarms.Alarms {
		disarm := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}
		if _, err := maintenance.Alarm(ctx, disarm); err != nil {
			t.Fatal(err)
		}
	}
	var put *pb.PutResponse
	for range 2 {
		if put, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: []byte("good")}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: put.Header.Revision, Physical: true}); err != nil {
		t.Fatal(err)
	}
}
