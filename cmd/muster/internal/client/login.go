package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/term"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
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
	if !IsTerminal(in) {
		return exit.Usagef("--user %s: the password is missing, and there is no terminal to ask for it; "+
			"set MUSTER_USER=NAME:PASSWORD", c.User)
	}
	c.Password, err = AskPassword(in, prompt, fmt.Sprintf("Password of %s: ", c.User))
	return err
}

// IsTerminal reports whether in is a terminal.
func IsTerminal(in io.Reader) bool {
	f, ok := in.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// AskPassword prints question to prompt, and reads a line without echo from in, which must be a terminal.
func AskPassword(in io.Reader, prompt io.Writer, question string) (string, error) {
	fmt.Fprint(prompt, question)
	b, err := term.ReadPassword(int(in.(*os.File).Fd()))
	fmt.Fprintln(prompt)
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	return string(b), nil
}

// authenticate returns a token for --user, or "" if authentication is not enabled.
func (c *Client) authenticate(ctx context.Context, conn *grpc.ClientConn) (string, error) {
	resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: c.User, Password: c.Password})
	if errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
		return "", nil
	}
	return resp.GetToken(), err
}

// needsLogin reports whether err refuses a request that may succeed with a new token.
func needsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) || errors.Is(err, rpctypes.ErrGRPCAuthOldRevision)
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
