package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Dial chooses a member, connects to it and logs in. It waits up to the timeout for a member that is still starting.
// The caller closes the connection. Unlike a [Conn], the connection never fails over to another member.
func (c *Client) Dial(ctx context.Context) (*grpc.ClientConn, error) {
	ctx, cancel := c.Timeout(ctx)
	defer cancel()
	conn := c.Conn()
	err := conn.retry(ctx, false, func(context.Context) error { return nil })
	return conn.member, err
}

// connect returns a connection that is ready for requests.
func (c *Client) connect(ctx context.Context, endpoint string, token *loginToken) (*grpc.ClientConn, error) {
	addr, secure := strings.CutPrefix(endpoint, "https://")
	security := insecure.NewCredentials()
	if secure {
		security = transportCredentials(c.tls)
	}
	options := []grpc.DialOption{
		grpc.WithNoProxy(), grpc.WithTransportCredentials(security), grpc.WithPerRPCCredentials(token),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31 - 1)),
	}
	if c.Network != nil {
		options = append(options, grpc.WithContextDialer(c.Network.Dial))
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, options...)
	if err != nil {
		return nil, err
	}
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if state == connectivity.TransientFailure || !conn.WaitForStateChange(ctx, state) {
			_ = conn.Close()
			if ctx.Err() != nil {
				return nil, &unreachableError{endpoint, errSilent}
			}
			return nil, c.whyUnconnected(ctx, endpoint)
		}
	}
	return conn, nil
}

// errOnlyHTTP means that a gRPC connection failed but a subsequent HTTP request succeeded. It can be a false alarm if
// the member was starting, and opened its port between the two attempts.
var errOnlyHTTP = errors.New("HTTP works, but gRPC does not")

// whyUnconnected diagnoses a failed gRPC connection. gRPC doesn't report the cause, so whyUnconnected tries an HTTP
// request.
func (c *Client) whyUnconnected(ctx context.Context, endpoint string) error {
	one := &admin.Client{Addr: endpoint, Do: func(req *http.Request) (*http.Response, error) { return c.request(endpoint, req) }}
	switch fields, err := admin.Get[map[string]any](ctx, one, "/version"); {
	case err != nil:
		return err
	case len(fields) > 0 && fields["etcdserver"] == nil: // another program's own route
		return fmt.Errorf("the server at %s is not the client port of a member", endpoint)
	}
	return &unreachableError{endpoint, errOnlyHTTP}
}

// statusError wraps a gRPC error so that it prints only the status message.
type statusError struct{ error }

func (e statusError) Error() string {
	return strings.TrimPrefix(status.Convert(e.error).Message(), "muster: ") // printed before every error
}

func (e statusError) Unwrap() error { return e.error }

// ErrNoUser is the error of a request that needs a login, and was sent without one.
var ErrNoUser = errors.New("authentication is enabled, and no user was given")

// ReadError converts the gRPC error of a request that has changed nothing into an error to show to the user.
func ReadError(err error) error {
	if errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
		return cmdline.WithHint(ErrNoUser, "Use --user NAME, or set MUSTER_USER.")
	}
	return statusError{err}
}

// unknownOutcome returns the error for a write that may have been applied.
func unknownOutcome(cause error) error {
	return &cmdline.ExitError{
		Err:  fmt.Errorf("it is unknown whether the write was made: %w", cause),
		Code: cmdline.ExitUnknown, Hint: "Check whether it was made before you repeat the command.",
	}
}

// Cause removes the "outcome is unknown" wrapper from the error of a write, and returns other errors
// unchanged. Use it if the user doesn't need to know whether the write was applied.
func Cause(err error) error {
	if e, ok := errors.AsType[*cmdline.ExitError](err); ok && e.Code == cmdline.ExitUnknown {
		return errors.Unwrap(e.Err)
	}
	return err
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
