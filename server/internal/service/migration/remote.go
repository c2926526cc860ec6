package migration

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
)

const (
	connectTimeout = 3 * time.Second
	requestTimeout = 10 * time.Second
	// concurrency is the number of small requests that are in flight at once.
	concurrency = 32
)

// allKeys is both the key and the range end of a request for all keys.
var allKeys = []byte{0}

// remote is a connection to one member of another cluster. It does not use etcd's client,
// which spreads requests over members and buffers watch events without a limit.
type remote struct {
	pb.KVClient
	pb.LeaseClient
	conn    *grpc.ClientConn
	cluster migrationstate.Cluster
	addr    string
	tls     *tls.Config // nil without TLS
	dialed  atomic.Bool

	// savedQuotas are the prefix quotas in the last downloaded snapshot. It is nil unless that came from a muster
	// cluster.
	savedQuotas atomic.Pointer[[]etcdsnap.Quota]

	mu    sync.Mutex // held during a login
	token string
}

// connect connects to the first endpoint that serves a linearizable read. It starts at the given index in c.Endpoints
// and wraps around, so that a retry can begin with another member.
func connect(ctx context.Context, c migrationstate.Cluster, first int) (*remote, error) {
	var failures []string
	for i := range c.Endpoints {
		endpoint := c.Endpoints[(first+i)%len(c.Endpoints)]
		r, err := connectTo(ctx, c, endpoint)
		if err == nil {
			return r, nil
		}
		failures = append(failures, endpoint+": "+status.Convert(err).Message())
	}
	slices.Sort(failures)
	return nil, fmt.Errorf("can't read from %s", strings.Join(failures, "; "))
}

func connectTo(ctx context.Context, c migrationstate.Cluster, endpoint string) (*remote, error) {
	security := insecure.NewCredentials()
	addr, secure := strings.CutPrefix(endpoint, "https://")
	r := &remote{cluster: c, addr: addr}
	if secure {
		config, err := tlsConfig(c.Credentials)
		if err != nil {
			return nil, err
		}
		r.tls, security = config, credentials.NewTLS(config)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(r.dial), grpc.WithTransportCredentials(security),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithUnaryInterceptor(r.interceptUnary), grpc.WithStreamInterceptor(r.interceptStream))
	if err != nil {
		return nil, err
	}
	r.conn, r.KVClient, r.LeaseClient = conn, pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var resp *pb.RangeResponse
	if err = r.login(ctx, ""); err == nil {
		resp, err = r.Range(ctx, &pb.RangeRequest{Key: allKeys, CountOnly: true})
	}
	if err != nil {
		r.close()
		if errors.Is(err, rpctypes.ErrGRPCUserEmpty) || errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			err = errNeedsRoot
		}
		return nil, err
	}
	r.cluster.ID = resp.GetHeader().GetClusterId()
	return r, nil
}

// dial connects to addr on the first call, and fails on later calls. Otherwise gRPC could silently reconnect to a
// member that was restored from a backup after the migration compared its data.
func (r *remote) dial(ctx context.Context, addr string) (net.Conn, error) {
	if r.dialed.Swap(true) {
		return nil, fmt.Errorf("the connection to %s was lost", addr)
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
}

var errNeedsRoot = errors.New("that cluster requires authentication; use --user to name a user with the role root")

func tlsConfig(c migrationstate.Credentials) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: c.Insecure}
	if c.CA != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(c.CA)) {
			return nil, errors.New("the certificate of the authority is not in PEM format")
		}
	}
	if c.Cert != "" {
		pair, err := tls.X509KeyPair([]byte(c.Cert), []byte(c.Key))
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

func (r *remote) close() { _ = r.conn.Close() }

// login replaces a login token that the server has refused. It does nothing if another goroutine has already replaced
// that token.
func (r *remote) login(ctx context.Context, refused string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cluster.User == "" || r.token != refused {
		return nil
	}
	resp, err := pb.NewAuthClient(r.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: r.cluster.User, Password: r.cluster.Password})
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		return err
	}
	r.token = resp.GetToken()
	return nil
}

// outgoing returns ctx with gRPC metadata for the login token and for etcd's require-leader option. It also returns the
// token.
func (r *remote) outgoing(ctx context.Context) (_ context.Context, token string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, r.token)
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader), r.token
}

// interceptUnary sets a timeout, renews an expired token, and checks that the response
// is from the right cluster.
func (r *remote) interceptUnary(
	ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if method == pb.Auth_Authenticate_FullMethodName {
		return invoke(ctx, method, req, resp, conn, opts...)
	}
	out, token := r.outgoing(ctx)
	err := invoke(out, method, req, resp, conn, opts...)
	if errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) || errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
		if err = r.login(ctx, token); err == nil {
			out, _ = r.outgoing(ctx)
			err = invoke(out, method, req, resp, conn, opts...)
		}
	}
	if err != nil {
		return err
	}
	id := resp.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetClusterId()
	if id != 0 && r.cluster.ID != 0 && id != r.cluster.ID {
		return fmt.Errorf("the endpoint belongs to cluster %x, but the migration began with cluster %x", id, r.cluster.ID)
	}
	return nil
}

func (r *remote) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	// A linearizable read renews an expired auth token, and makes the remote member catch up
	// with its leader before the stream opens.
	if _, err := r.revision(ctx); err != nil {
		return nil, err
	}
	ctx, _ = r.outgoing(ctx)
	return open(ctx, desc, conn, method, opts...)
}

// revision returns the current revision of the cluster, by a linearizable read.
func (r *remote) revision(ctx context.Context) (int64, error) {
	resp, err := r.Range(ctx, &pb.RangeRequest{Key: allKeys, CountOnly: true})
	return resp.GetHeader().GetRevision(), err
}

// status returns the status of the remote member.
func (r *remote) status(ctx context.Context) (*pb.StatusResponse, error) {
	return pb.NewMaintenanceClient(r.conn).Status(ctx, &pb.StatusRequest{})
}

// httpClient returns a client for the HTTP routes of the remote member. A missing route gives errNoRoute.
func (r *remote) httpClient() *admin.Client {
	client := &admin.Client{Addr: r.addr, User: r.cluster.User, Password: r.cluster.Password}
	if r.tls != nil {
		client.Addr = "https://" + r.addr
	}
	transport := &http.Transport{TLSClientConfig: r.tls.Clone(), DisableKeepAlives: true}
	client.Do = func(req *http.Request) (*http.Response, error) {
		resp, err := transport.RoundTrip(req) // unlike a client, it doesn't take the credentials along a redirect
		if err == nil && resp.StatusCode == http.StatusNotFound {
			return nil, errors.Join(errNoRoute, resp.Body.Close())
		}
		return resp, err
	}
	return client
}

var errNoRoute = errors.New("no such route")

// leases returns the IDs of all leases.
func (r *remote) leases(ctx context.Context) (map[int64]bool, error) {
	if _, err := r.revision(ctx); err != nil { // the list itself is not linearizable
		return nil, err
	}
	resp, err := r.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	ids := map[int64]bool{}
	for _, l := range resp.GetLeases() {
		ids[l.GetID()] = true
	}
	return ids, err
}

// RangeStream reads a range from a remote muster cluster, and calls send with each part
// of the response.
func (r *remote) RangeStream(ctx context.Context, req *pb.RangeRequest, _ int, send func(*pb.RangeResponse) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := r.KVClient.RangeStream(ctx, req)
	for err == nil {
		var part *pb.RangeStreamResponse
		if part, err = stream.Recv(); err == nil {
			err = send(part.GetRangeResponse())
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}
