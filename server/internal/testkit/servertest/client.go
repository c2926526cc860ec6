package servertest

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/musterhq/muster/admin"
)

// ClientHost is the name of the host from which clients connect.
const ClientHost = "client"

func (c *Cluster) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return c.Net.Node(ClientHost).Dial(ctx, addr)
}

// Conn returns a new plain-text gRPC connection to the host's client port. It is closed when the test ends.
func (h *Host) Conn() *grpc.ClientConn { return h.c.Dial(h.ClientAddr(), nil) }

// Dial returns a new gRPC connection to addr, in plain text if config is nil. Failed dials are retried every 200 ms,
// and the connection is closed when the test ends. opts override the defaults.
func (c *Cluster) Dial(addr string, config *tls.Config, opts ...grpc.DialOption) *grpc.ClientConn {
	creds := insecure.NewCredentials()
	if config != nil {
		creds = credentials.NewTLS(config)
	}
	const retry = 200 * time.Millisecond
	conn, err := grpc.NewClient("passthrough:///"+addr, append([]grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(c.Net.Node(ClientHost).Dial),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1 << 30)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: retry, Multiplier: 1, MaxDelay: retry},
			MinConnectTimeout: 2 * time.Second,
		}),
	}, opts...)...)
	if err != nil {
		panic(err) // only invalid options cause an error
	}
	c.t.Cleanup(func() { _ = conn.Close() }) // the test may have closed it
	return conn
}

// HTTP returns an HTTP client that makes a new connection for each request. config is for https, and may be nil.
func (c *Cluster) HTTP(config *tls.Config) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: c.dial, TLSClientConfig: config.Clone(), DisableKeepAlives: true}}
}

// Admin returns a client for the routes below /v1/ of the host's client port, in plain text.
func (h *Host) Admin() *admin.Client {
	return &admin.Client{Addr: h.ClientAddr(), Do: h.c.HTTP(nil).Do}
}

// Get requests path from the host's client port over plain HTTP, and returns the response body. It also returns an
// error if the status is not 200.
func (h *Host) Get(ctx context.Context, path string) (string, error) {
	return Get(ctx, h.c.HTTP(nil), "http://"+h.ClientAddr()+path)
}

// Get is like [Host.Get] for any client and URL.
func Get(ctx context.Context, client *http.Client, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s: %s", url, resp.Status, body)
	}
	return string(body), err
}
