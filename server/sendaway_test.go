package server_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// watchOnStreams opens n streams with one watch each. It returns when all watches are created, or ctx has ended.
func watchOnStreams(ctx context.Context, client *clientv3.Client, n int) {
	var streams sync.WaitGroup
	for i := range n {
		streams.Go(func() { client.Watch(metadata.AppendToOutgoingContext(ctx, "stream", fmt.Sprint(i)), "a/x") })
	}
	streams.Wait()
}

// A member that lags still renews leases. Refusing the client's watches must not close its only connection.
func TestRefusedWatchesKeepTheOnlyConnection(t *testing.T) {
	depth.NoRace(t)
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		lt.grant(1, 5)
		h := lt.Followers()[0]
		h.SetLatency(2 * time.Millisecond)
		client := lt.clientOf("ann", h)
		ctx, cancel := context.WithTimeout(lt.t.Context(), 30*time.Second)
		defer cancel()
		renewals, err := client.KeepAlive(ctx, 1)
		lt.must(nil, err)
		watchOnStreams(ctx, client, 4)
		h.SetApplyDelay(time.Minute)
		defer h.SetApplyDelay(0)
		lt.grant(2, 600)
		for range renewals {
		}
		if ctx.Err() == nil || !lt.exists(1) {
			lt.t.Error("the lease has expired")
		}
	})
}

// The client doesn't repeat a write that was on its way when its connection was closed.
func TestRefusedWatchesFailNoWrites(t *testing.T) {
	depth.Slow(t)
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		h := lt.Followers()[0]
		h.SetLatency(2 * time.Millisecond)
		lt.Leader().SetLatency(time.Millisecond)
		client := lt.clientOf("ann", lt.Leader())
		client.SetEndpoints(lt.Leader().ClientAddr(), h.ClientAddr())
		h.SetSyncDelay(10 * time.Minute)
		defer h.SetSyncDelay(0)
		lt.grant(2, 600)
		time.Sleep(20 * time.Second)
		for delay := time.Duration(0); delay < 53*time.Millisecond; delay += 530 * time.Microsecond {
			ctx, cancel := context.WithTimeout(lt.t.Context(), 1500*time.Millisecond)
			go watchOnStreams(ctx, client, 6)
			time.Sleep(delay)
			if _, err := client.Put(ctx, "a/y", "v"); err != nil {
				lt.t.Errorf("a put %v after the watches: %v", delay, err)
			}
			<-ctx.Done()
			cancel()
		}
	})
}

// A member without a leader must report "no leader". After any other error, etcd's Go client would retry the lease
// renewal without a pause, until its deadline.
func TestRenewalThatRequiresALeaderLearnsThatThereIsNone(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.grant(1, 600)
		h, leader := lt.Followers()[0], lt.Leader()
		h.SetLatency(time.Millisecond)
		client := lt.clientOf("", h)
		h.SetApplyDelay(time.Minute)
		defer h.SetApplyDelay(0)
		lt.grant(2, 600)
		time.Sleep(10 * time.Second)
		lt.Net.Block(h.Name, leader.Name)
		lt.Net.Block(leader.Name, h.Name)
		time.Sleep(10 * time.Second)
		ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(lt.t.Context()), 3*time.Second)
		defer cancel()
		if _, err := client.KeepAliveOnce(ctx, 1); !errors.Is(err, rpctypes.ErrNoLeader) {
			lt.t.Errorf("the renewal has returned %v", err)
		}
	})
}

// A follower whose disk hangs can't verify a new login token. It must redirect the lease renewal instead of reporting
// "no leader", because etcd's Go client doesn't try another endpoint after that error.
func TestRenewalPassesAFollowerWhoseDiskHangs(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.enableAuth()
		lt.grant(1, 600)
		h := lt.Followers()[0]
		client := lt.clientOf("ann", lt.Leader())
		client.SetEndpoints(lt.Leader().ClientAddr(), h.ClientAddr())
		h.SetSyncDelay(time.Minute)
		defer h.SetSyncDelay(0)
		kv := pb.NewKVClient(lt.dial(lt.Leader()))
		for range 600 { // more messages than the leader sends without an acknowledgement
			lt.must(kv.Put(lt.root, &pb.PutRequest{Key: []byte("other")}))
		}
		time.Sleep(20 * time.Second)
		ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(lt.t.Context()), 3*time.Second)
		defer cancel()
		for range 2 { // the first login may go to either endpoint
			lt.must(client.KeepAliveOnce(ctx, 1))
		}
	})
}
