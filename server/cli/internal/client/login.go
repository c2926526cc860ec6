package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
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
	if !cmdline.IsTerminal(in) {
		return cmdline.Usagef("--user %s: the password is missing, and there is no terminal to ask for it; "+
			"set MUSTER_USER=NAME:PASSWORD", c.User)
	}
	c.Password, err = cmdline.AskPassword(in, prompt, fmt.Sprintf("Password of %s: ", c.User))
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

// Poller is like [Client.Reader], but not for concurrent use. After the first request that needs the password, it logs
// in and sends the login token instead, which takes a member much less CPU time to check.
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
			token, _ = c.tryLogin(req.Context(), resp.Request.URL)
		}
		return resp, err
	}
	return poller
}

// loginPause is how long [Client.Forwarder] waits to try again after a login that returned no token.
const loginPause = 5 * time.Second

// Forwarder is like [Client.Reader], but returns a send function that reuses connections. If a request has no
// Authorization header, send authenticates it as --user, with a login token or else with the password.
func (c *Client) Forwarder() (send func(*http.Request) (*http.Response, error), closeIdle func()) {
	base := *c
	base.transport = &http.Transport{TLSClientConfig: c.tls, DialContext: address.Dialer(c.Network), MaxIdleConnsPerHost: 8}
	do := base.Reader().Do
	var mu sync.Mutex // guards token and failed
	var token string
	var failed time.Time
	authorize := func(req *http.Request) string {
		mu.Lock()
		defer mu.Unlock()
		if req.SetBasicAuth(c.User, c.Password); token != "" {
			req.Header.Set("Authorization", token)
		}
		return token
	}
	return func(req *http.Request) (*http.Response, error) {
		if c.User == "" || req.Header.Get("Authorization") != "" {
			return do(req)
		}
		sent := authorize(req)
		resp, err := do(req)
		if err != nil || sent != "" && resp.StatusCode != http.StatusUnauthorized {
			return resp, err
		}
		mu.Lock()
		if token == sent && time.Since(failed) > loginPause {
			if token, err = c.tryLogin(req.Context(), resp.Request.URL); token == "" {
				failed = time.Now()
			}
		}
		mu.Unlock()
		if errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
			return nil, ReadError(err)
		}
		if resp.StatusCode == http.StatusUnauthorized && authorize(req) != sent {
			return do(req)
		}
		return resp, nil
	}, base.transport.CloseIdleConnections
}

// tryLogin logs in to the member at u and returns the token. It gives up after a second, since there may be no quorum.
func (c *Client) tryLogin(ctx context.Context, u *url.URL) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := c.connect(ctx, strings.TrimPrefix(u.Scheme+"://"+u.Host, "http://"), &loginToken{})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return c.authenticate(ctx, conn)
}

// needsLogin reports whether a request that failed with err may succeed with a new login token.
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
