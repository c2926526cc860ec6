package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/process"
)

// login splits the flag --user into name and password. If the password is missing and the
// reader is a terminal, login prompts for the password.
func (c *Client) login(in io.Reader, prompt io.Writer) (err error) {
	if c.Password != "" { // as in etcdctl, the name may then contain a colon
		return nil
	}
	var complete bool
	c.User, c.Password, complete = strings.Cut(c.User, ":")
	if complete || c.User == "" {
		return nil
	}
	if !process.IsTerminal(in) {
		return exit.Usagef("--user %s: the password is missing, and there is no terminal to ask for it; "+
			"set MUSTER_USER=NAME:PASSWORD", c.User)
	}
	c.Password, err = process.AskPassword(in, prompt, fmt.Sprintf("Password of %s: ", c.User))
	return err
}

// authenticate returns a token for --user, or "" if authentication is not enabled.
func (c *Client) authenticate(ctx context.Context, conn *grpc.ClientConn) (string, error) {
	resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: c.User, Password: c.Password})
	if errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		return "", nil
	}
	return resp.GetToken(), err
}

// Poller is like [Client.Reader], for one request at a time. Once a request has needed the password, it logs in, and
// sends the login token from then on: a member needs much more CPU time to check a password.
func (c *Client) Poller() *admin.Client {
	poller, token := c.Reader(), ""
	send := poller.Do
	poller.Do = func(req *http.Request) (*http.Response, error) {
		_, _, hasPassword := req.BasicAuth() // package admin adds it if the first attempt is refused
		if !hasPassword && token != "" {
			req.Header.Set("Authorization", token)
		}
		resp, err := send(req)
		if hasPassword && err == nil && resp.StatusCode == http.StatusOK {
			token = c.tryLogin(req.Context(), resp.Request.URL)
		}
		return resp, err
	}
	return poller
}

// tryLogin returns a login token from the member at u, or "" if it gets none within a second, as without a quorum.
func (c *Client) tryLogin(ctx context.Context, u *url.URL) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := c.connect(ctx, strings.TrimPrefix(u.Scheme+"://"+u.Host, "http://"), &loginToken{})
	if err != nil {
		return ""
	}
	defer conn.Close()
	token, _ := c.authenticate(ctx, conn)
	return token
}

// needsLogin reports whether err refuses a request that may succeed with a new token.
func needsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) || errors.Is(err, rpctypes.ErrGRPCAuthOldRevision)
}

// loginToken is sent with every request after the user has logged in.
type loginToken struct{ value string }

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (t *loginToken) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if t.value == "" {
		return nil, nil
	}
	return map[string]string{rpctypes.TokenFieldNameGRPC: t.value}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (t *loginToken) RequireTransportSecurity() bool { return false }
