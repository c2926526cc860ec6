package servertest

import (
	"context"
	"net"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

// newClient returns a client that is closed when the test ends.
func (c *Cluster) newClient(endpoints ...string) *clientv3.Client {
	c.t.Helper()
	// By default, gRPC waits a second or longer before it connects to a restarted member.
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: 20 * time.Millisecond},
		MinConnectTimeout: eventually.Timeout,
	})
	cfg := clientv3.Config{
		Endpoints:   endpoints,
		DialTimeout: eventually.Timeout,
		DialOptions: []grpc.DialOption{reconnect, grpc.WithContextDialer(c.dial)},
		Logger:      zap.NewNop(),
	}
	if password := c.Members[0].host.Config.Auth.RootPassword; password != "" {
		cfg.Username, cfg.Password = "root", password
	}
	for _, change := range c.clientChanges {
		change(&cfg)
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		c.t.Fatalf("servertest: connect to %s: %v", endpoints, err)
	}
	c.t.Cleanup(func() { _ = client.Close() }) // the test may have closed it
	return client
}

// dial connects a client to addr, and counts the connection for the member at that address.
func (c *Cluster) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	for _, m := range c.Members {
		if err == nil && m.host.Config.Listen == addr {
			m.conns.Add(1)
			return countedConn{conn, sync.OnceFunc(func() { m.conns.Add(-1) })}, nil
		}
	}
	return conn, err
}

type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error {
	defer c.closed()
	return c.Conn.Close()
}
