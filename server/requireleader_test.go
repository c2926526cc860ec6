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
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const shortElectionTimeout = 100 * time.Millisecond

func shortElections(h *servertest.Host) {
	h.Config.Node.HeartbeatInterval, h.Config.Node.ElectionTimeout = shortElectionTimeout/10, shortElectionTimeout
}

func requireLeader(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// untilError sends a request on a new stream, and returns the error that ends the stream.
func untilError[Req, Resp any](stream grpc.BidiStreamingClient[Req, Resp], err error, req *Req) error {
	if err == nil {
		stream.Send(req) // Recv returns the error
	}
	for err == nil {
		_, err = stream.Recv()
	}
	return err
}

// callsOfEachKind returns calls that need a leader, by name.
func callsOfEachKind(ctx context.Context, conn *grpc.ClientConn) map[string]func() error {
	errOf := func(_ any, err error) error { return err }
	kv, lease, key := pb.NewKVClient(conn), pb.NewLeaseClient(conn), []byte("k")
	return map[string]func() error{
		"put":          func() error { return errOf(kv.Put(ctx, &pb.PutRequest{Key: key})) },
		"range":        func() error { return errOf(kv.Range(ctx, &pb.RangeRequest{Key: key})) },
		"compact":      func() error { return errOf(kv.Compact(ctx, &pb.CompactionRequest{Revision: 1})) },
		"time to live": func() error { return errOf(lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1})) },
		"login":        func() error { return errOf(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{})) },
		"range stream": func() error {
			stream, err := kv.RangeStream(ctx, &pb.RangeRequest{Key: key})
			if err != nil {
				return err
			}
			return errOf(stream.Recv())
		},
		"keep-alive": func() error {
			stream, err := lease.LeaseKeepAlive(ctx)
			return untilError(stream, err, &pb.LeaseKeepAliveRequest{ID: 1})
		},
		"watch": func() error {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}
			return untilError(stream, err, &pb.WatchRequest{RequestUnion: create})
		},
	}
}

func TestNoLeaderWithinFiveElectionTimeouts(t *testing.T) {
	depth.Slow(t)
	for _, how := range []string{"killed", "stopped", "silent"} {
		for _, led := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, survivor led %t", how, led), func(t *testing.T) {
				servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
					c.Found(3, shortElections)
					survivor := c.Followers()[0]
					if led {
						survivor = c.Leader()
					}
					time.Sleep(time.Second)
					for _, h := range c.Hosts() {
						switch {
						case h == survivor:
						case how == "killed":
							h.Kill()
						case how == "stopped":
							h.Stop()
						default:
							c.Net.Partition([]string{survivor.Name, servertest.ClientHost})
						}
					}
					lost := time.Now()
					var wg sync.WaitGroup
					for _, delay := range []time.Duration{10 * time.Millisecond, 3 * shortElectionTimeout} {
						for name, call := range callsOfEachKind(requireLeader(t.Context()), survivor.Conn()) {
							want := rpctypes.ErrGRPCNoLeader
							if name == "put" && how == "silent" && delay < shortElectionTimeout {
								want = rpctypes.ErrGRPCTimeout // it may be in a log, and may be committed later
							}
							wg.Go(func() {
								time.Sleep(delay)
								if err := call(); !errors.Is(err, want) || time.Since(lost) > 5*shortElectionTimeout {
									t.Errorf("%s, sent after %v: got %v after %v, want %v", name, delay, err, time.Since(lost), want)
								}
							})
						}
					}
					wg.Wait()
				})
			})
		}
	}
}

func TestNoLeaderSinceTheStart(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, shortElections)
		for _, h := range hosts {
			h.Kill()
		}
		if err := hosts[0].Start(); err != nil {
			t.Fatal(err)
		}
		for _, limit := range []time.Duration{5 * shortElectionTimeout, shortElectionTimeout / 10} {
			var wg sync.WaitGroup
			sent := time.Now()
			for name, call := range callsOfEachKind(requireLeader(t.Context()), hosts[0].Conn()) {
				wg.Go(func() {
					if err := call(); !errors.Is(err, rpctypes.ErrGRPCNoLeader) || time.Since(sent) > limit {
						t.Errorf("%s: got %v after %v, want no leader within %v", name, err, time.Since(sent), limit)
					}
				})
			}
			wg.Wait()
		}
	})
}

// The clients of a crashed leader reconnect during the election. "No leader" would end their watches for good.
func TestCallsWaitForAnElection(t *testing.T) {
	depth.Slow(t)
	for _, delay := range []time.Duration{0, time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				for _, h := range c.Found(3, nil) {
					h.SetSyncDelay(100 * time.Millisecond)
				}
				time.Sleep(time.Second)
				survivors := c.Followers()
				c.Leader().Kill()
				time.Sleep(delay)
				ctx, cancel := context.WithCancel(requireLeader(t.Context()))
				defer time.AfterFunc(10*time.Second, cancel).Stop() // ends the streams
				var wg sync.WaitGroup
				for _, h := range survivors {
					for name, call := range callsOfEachKind(ctx, h.Conn()) {
						wg.Go(func() {
							if err := call(); errors.Is(err, rpctypes.ErrGRPCNoLeader) {
								t.Errorf("%s at %s: %v", name, h.Name, err)
							}
						})
					}
				}
				wg.Wait()
			})
		})
	}
}
