package drill

import (
	"context"
	"crypto/tls"
	"net/http"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// caller is a program with one connection to each member. It logs in when it has no valid login token.
type caller struct {
	run     *run
	user    string      // "": it doesn't log in
	tls     *tls.Config // nil: plain text
	options []grpc.DialOption

	mu         sync.Mutex
	conns      map[*member]*grpc.ClientConn
	loginToken string
}

// newCaller returns a caller that logs in as a user. If there is no such user, it shows the cluster token instead.
func (r *run) newCaller(user string, options ...grpc.DialOption) *caller {
	c := r.newStranger(options...)
	if r.options.users {
		c.user = user
	}
	if c.tls != nil && c.user == "" {
		c.tls, _ = private.TokenTLS(r.options.token) // the token is valid
	}
	return c
}

// newStranger returns a caller without any credentials.
func (r *run) newStranger(options ...grpc.DialOption) *caller {
	c := &caller{run: r, options: options, conns: map[*member]*grpc.ClientConn{}}
	if r.options.clientTLS() {
		c.tls = &tls.Config{InsecureSkipVerify: true}
	}
	return c
}

// clientTLS reports whether the client ports speak TLS. etcd's flags list them with http://.
func (o *options) clientTLS() bool { return o.token != "" && !o.etcdFlags }

func (c *caller) conn(m *member) *grpc.ClientConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[m] == nil {
		options := slices.Clone(c.options)
		if c.user != "" {
			options = append(options, grpc.WithUnaryInterceptor(c.call), grpc.WithStreamInterceptor(c.open))
		}
		if c.tls != nil {
			options = append(options, grpc.WithAuthority(c.tls.ServerName))
		}
		c.conns[m] = c.run.Dial(m.ClientAddr(), c.tls, options...)
	}
	return c.conns[m]
}

// close closes all connections. Later requests open new ones.
func (c *caller) close() {
	c.mu.Lock()
	conns := c.conns
	c.conns = map[*member]*grpc.ClientConn{}
	c.mu.Unlock()
	for _, conn := range conns {
		conn.Close()
	}
}

// login returns ctx with a login token.
func (c *caller) login(ctx context.Context, conn *grpc.ClientConn) (context.Context, error) {
	c.mu.Lock()
	token := c.loginToken
	c.mu.Unlock()
	if token == "" {
		resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: c.user, Password: c.user})
		if err != nil {
			return nil, err
		}
		token = resp.Token
		c.mu.Lock()
		c.loginToken = token
		c.mu.Unlock()
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token), nil
}

// expired reports whether the text of an error says that the login token is no longer valid, and then
// forgets the token.
func (c *caller) expired(text string) bool {
	if !strings.Contains(text, rpctypes.ErrInvalidAuthToken.Error()) && !strings.Contains(text, rpctypes.ErrAuthOldRevision.Error()) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loginToken = ""
	return true
}

// call sends a request with a login token. As etcd's client does, it repeats the request if that token has expired.
func (c *caller) call(
	ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, send grpc.UnaryInvoker, opts ...grpc.CallOption,
) (err error) {
	if method == pb.Auth_Authenticate_FullMethodName {
		return send(ctx, method, req, resp, conn, opts...)
	}
	for range 3 {
		withToken, loginErr := c.login(ctx, conn)
		if loginErr != nil {
			return loginErr
		}
		if err = send(withToken, method, req, resp, conn, opts...); err == nil || !c.expired(err.Error()) {
			break
		}
	}
	return err
}

// open opens a stream with a login token.
func (c *caller) open(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, err := c.login(ctx, conn)
	if err != nil {
		return nil, err
	}
	s, err := open(ctx, desc, conn, method, opts...)
	return stream{s, c}, err
}

// stream notices when the login token of its caller has expired.
type stream struct {
	grpc.ClientStream
	caller *caller
}

func (s stream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err != nil {
		s.caller.expired(err.Error())
	} else if resp, ok := m.(*pb.WatchResponse); ok {
		s.caller.expired(resp.CancelReason)
	}
	return err
}

func (c *caller) url(m *member) string {
	if c.tls != nil {
		return "https://" + m.ClientAddr()
	}
	return "http://" + m.ClientAddr()
}

func (c *caller) admin(m *member) *admin.Client {
	return &admin.Client{Addr: c.url(m), User: c.user, Password: c.user, Do: c.run.HTTP(c.tls).Do}
}

// get returns the body of the response to a GET request, and an error unless the status is 200.
func (c *caller) get(ctx context.Context, m *member, path string) (string, error) {
	client := c.run.HTTP(c.tls)
	if c.user != "" {
		client.Transport = withPassword{client.Transport, c.user}
	}
	return servertest.Get(ctx, client, c.url(m)+path)
}

type withPassword struct {
	http.RoundTripper
	user string
}

func (w withPassword) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.SetBasicAuth(w.user, w.user)
	return w.RoundTripper.RoundTrip(r)
}
