package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server"
)

// login splits the flag --user into name and password. If the password is missing and the
// reader is a terminal, login prompts for the password.
func (c *Client) login(in io.Reader, prompt io.Writer) error {
	if c.Password != "" { // as in etcdctl, the name may then contain a colon
		return nil
	}
	var complete bool
	c.User, c.Password, complete = strings.Cut(c.User, ":")
	if complete || c.User == "" {
		return nil
	}
	terminal, ok := in.(*os.File)
	if !ok || !term.IsTerminal(int(terminal.Fd())) {
		return exit.Usagef("--user %s: the password is missing, and there is no terminal to ask for it; "+
			"set MUSTER_USER=NAME:PASSWORD", c.User)
	}
	fmt.Fprintf(prompt, "Password of %s: ", c.User)
	b, err := term.ReadPassword(int(terminal.Fd()))
	fmt.Fprintln(prompt)
	if err != nil {
		return fmt.Errorf("read the password: %w", err)
	}
	c.Password = string(b)
	return nil
}

// retryInterval is the time between attempts to reach a member that is not ready yet.
const retryInterval = 100 * time.Millisecond

// Dial connects to the first member that can be reached, and logs in. The caller closes
// the connection.
//
// A member that has just been started may not be ready. Until the timeout, Dial tries
// again, and requests on the connection are repeated if the member refuses them.
func (c *Client) Dial(ctx context.Context) (conn *grpc.ClientConn, err error) {
	ctx, cancel := c.Timeout(ctx)
	defer cancel()
	var token token
	connect := func(endpoint string) (connErr error) {
		conn, connErr = c.connect(ctx, endpoint, &token)
		return connErr
	}
	err = c.firstReachable(connect)
	for (errors.Is(err, address.ErrRefused) || errors.Is(err, errOnlyHTTP)) && wait.Sleep(ctx, retryInterval) == nil {
		next := c.firstReachable(connect)
		if timeout := net.Error(nil); !errors.As(next, &timeout) || !timeout.Timeout() {
			err = next // after a timeout, the previous error is the reason
		}
	}
	if err != nil || c.User == "" {
		return conn, err
	}
	resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: c.User, Password: c.Password})
	if err != nil && !errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		_ = conn.Close()
		return nil, ReadError(err)
	}
	token.value = resp.GetToken()
	return conn, nil
}

// repeat is an interceptor that repeats a request while the member is not ready for it.
func repeat(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	for {
		err := invoke(ctx, method, req, reply, conn, opts...)
		if s := status.Convert(err); s.Code() != codes.Unavailable || !failed(s) || wait.Sleep(ctx, retryInterval) != nil {
			return err
		}
	}
}

// token is sent with every request after the user has logged in.
type token struct{ value string }

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (t *token) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if t.value == "" {
		return nil, nil
	}
	return map[string]string{rpctypes.TokenFieldNameGRPC: t.value}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (t *token) RequireTransportSecurity() bool { return false }

// connect returns a connection that is ready for requests.
func (c *Client) connect(ctx context.Context, endpoint string, token *token) (*grpc.ClientConn, error) {
	addr, secure := strings.CutPrefix(endpoint, "https://")
	security := insecure.NewCredentials()
	if secure {
		security = credentials.NewTLS(c.tls)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithNoProxy(),
		grpc.WithTransportCredentials(security), grpc.WithPerRPCCredentials(token), grpc.WithUnaryInterceptor(repeat),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31-1)))
	if err != nil {
		return nil, err
	}
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if state == connectivity.TransientFailure || !conn.WaitForStateChange(ctx, state) {
			_ = conn.Close()
			return nil, c.connectError(ctx, endpoint)
		}
	}
	return conn, nil
}

// errOnlyHTTP means that a gRPC connection failed and an HTTP request then succeeded. That
// also happens if a starting member opens its port between the two.
var errOnlyHTTP = errors.New("HTTP works, but gRPC does not")

// connectError returns why no gRPC connection could be made. gRPC doesn't report the
// reason, so connectError sends a request over HTTP.
func (c *Client) connectError(ctx context.Context, endpoint string) error {
	one := &admin.Client{Addr: endpoint, Do: func(req *http.Request) (*http.Response, error) { return c.request(endpoint, req) }}
	if _, err := admin.Get[server.Versions](ctx, one, "/version"); err != nil {
		return err
	}
	return &unreachableError{endpoint, errOnlyHTTP}
}

// ReadError converts the gRPC error of a read into an error to show to the user.
func ReadError(err error) error {
	if errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
		return exit.WithHint(errors.New("authentication is enabled, and no user was given"), "Use --user NAME, or set MUSTER_USER.")
	}
	return errors.New(strings.TrimPrefix(status.Convert(err).Message(), "muster: ")) // printed before every error
}

// WriteError converts the gRPC error of a write into an error to show to the user. The exit
// code distinguishes a failed write from a write whose outcome is unknown.
func WriteError(err error) error {
	if failed(status.Convert(err)) {
		return ReadError(err)
	}
	return &exit.Error{
		Err:  fmt.Errorf("it is unknown whether the write was made: %s", status.Convert(err).Message()),
		Code: exit.Unknown, Hint: "Read the key before you repeat the command.",
	}
}

// failed reports whether the status s proves that a write was not applied. For the code
// Unavailable the message decides: a refusal such as "no leader" is proof, but a timeout or
// a broken connection is not.
func failed(s *status.Status) bool {
	switch s.Code() {
	case codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal:
		return false
	case codes.Unavailable:
		text := s.Message()
		return strings.HasPrefix(text, "muster: ") || text == "etcdserver: no leader" || text == "etcdserver: server stopped"
	}
	return true
}
