package server_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func createWatch(ctx context.Context, c pb.WatchClient) error {
	stream, err := c.Watch(ctx)
	if err != nil {
		return err
	}
	stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}})
	_, err = stream.Recv()
	return err
}

// A call that has waited for the member to catch up must be served once it has.
func TestCallThatHasCaughtUpIsServed(t *testing.T) {
	for _, kind := range []string{"watch", "compact"} {
		t.Run(kind, func(t *testing.T) {
			runLeaseTest(t, nil, func(lt *leaseTest) {
				h := lt.Followers()[0]
				if kind == "watch" {
					h.Stop()
				}
				h.SetApplyDelay(time.Hour)
				lt.grant(1, 600)
				if kind == "watch" {
					lt.must(nil, h.Start())
				}
				time.AfterFunc(4100*time.Millisecond, func() { h.SetApplyDelay(0) })
				ctx, cancel := context.WithCancel(lt.t.Context())
				defer cancel()
				var err error
				if kind == "watch" {
					err = createWatch(ctx, pb.NewWatchClient(h.Conn()))
				} else {
					_, err = pb.NewKVClient(h.Conn()).Compact(ctx, &pb.CompactionRequest{Revision: 2})
				}
				lt.must(nil, err)
			})
		})
	}
}

// A watch that waits for a restarted member must outlast an election.
func TestWaitingWatchOutlastsAnElection(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.stall(lt.Hosts()...)
		for _, h := range lt.Hosts() {
			h.Kill()
		}
		time.Sleep(time.Second)
		for _, h := range lt.Hosts() {
			h.Launch()
		}
		time.Sleep(10 * time.Millisecond)
		ctx, cancel := context.WithCancel(requireLeader(lt.t.Context()))
		defer cancel()
		for _, h := range lt.Hosts() { // the first calls start the time for the first leader
			go createWatch(ctx, pb.NewWatchClient(h.Conn()))
		}
		time.Sleep(8 * time.Second)
		leader, followers := lt.Leader(), lt.Followers()
		var wg sync.WaitGroup
		for _, h := range followers {
			h.SetSyncDelay(50 * time.Millisecond)
			wg.Go(func() {
				if err := createWatch(ctx, pb.NewWatchClient(h.Conn())); err != nil {
					lt.t.Errorf("%s: %v", h.Name, err)
				}
			})
		}
		time.Sleep(200 * time.Millisecond)
		leader.Kill()
		time.Sleep(4 * time.Second)
		for _, h := range lt.Hosts() {
			h.SetApplyDelay(0)
		}
		wg.Wait()
	})
}

func TestInvalidPeerURLIsRefusedWithoutQuorum(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		h := lt.Leader()
		for _, f := range lt.Followers() {
			f.Kill()
		}
		time.Sleep(10 * time.Second)
		_, err := pb.NewClusterClient(h.Conn()).MemberAdd(lt.root, &pb.MemberAddRequest{PeerURLs: []string{"nonsense"}})
		if status.Code(err) != codes.InvalidArgument {
			lt.t.Errorf("got %v", err)
		}
	})
}

// A witness has no users. So once it has joined, it must not serve a request that needs root, even one that it began to
// read before.
func TestWitnessRefusesRequestWhoseBodyArrivesAfterItHasJoined(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.AddFounders(3)
		witness := hosts[2]
		witness.Config.Node.Role = cluster.Witness
		if err := witness.Start(); err != nil {
			t.Fatal(err)
		}
		body, sender := io.Pipe()
		var client sync.WaitGroup
		client.Go(func() {
			resp, err := c.HTTP(nil).Post("http://"+witness.ClientAddr()+"/v1/recover", "application/json", body)
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if text, _ := io.ReadAll(resp.Body); !strings.Contains(string(text), muster.ErrWitness.Error()) {
				t.Errorf("got %s: %s", resp.Status, text)
			}
		})
		time.Sleep(100 * time.Millisecond)
		hosts[0].Launch()
		hosts[1].Launch()
		c.WaitReady(hosts...)
		fmt.Fprint(sender, "{}")
		sender.Close()
		client.Wait()
	})
}

// While min-copies refuses writes, a new login token is valid only on the member that issued it. Another member must
// refuse a watch with Unavailable, so that etcd's client logs in again. That also holds in a cluster with a cluster token,
// where login tokens are checked before the handler runs.
func TestGateLetsAStreamWithAnotherMembersTokenBeReopened(t *testing.T) {
	runLeaseTest(t, withToken(), func(lt *leaseTest) {
		_, lt.dial = lt.certificate("root")
		lt.enableAuth()
		leader, followers := lt.Leader(), lt.Followers()
		lt.must(nil, leader.Server().Node().SetPolicy(lt.t.Context(), map[string]string{"min-copies": "3"}, ""))
		followers[0].Kill()
		time.Sleep(10 * time.Second)
		noCertificate := &tls.Config{InsecureSkipVerify: true}
		ctx, err := lt.login(lt.Dial(leader.ClientAddr(), noCertificate), "ann")
		lt.must(nil, err)
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataClientAPIVersionKey, "3.6")
		watches := pb.NewWatchClient(lt.Dial(followers[1].ClientAddr(), noCertificate))
		if err := createWatch(ctx, watches); status.Code(err) != codes.Unavailable {
			lt.t.Errorf("got %v, want Unavailable", err)
		}
		time.Sleep(10 * time.Minute) // a client with a fixed token must not retry for ever
		if err := createWatch(ctx, watches); status.Code(err) != codes.Unauthenticated {
			lt.t.Errorf("with an old token: got %v, want Unauthenticated", err)
		}
	})
}
