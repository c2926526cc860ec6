// Package client connects the commands to a running member: over HTTP for requests
// about the cluster, over gRPC for keys and snapshots.
package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/config"
)

// maxResponseBytes limits the size of a response over HTTP.
const maxResponseBytes = 64 << 20

// Client sends requests to one of several members. [New] returns one, and
// [Client.Complete] must be called before the first request.
type Client struct {
	admin.Client // its Addr is the endpoint that was tried last

	// Endpoints are the members' client addresses. The first one that has a quorum is used. Once an HTTP request has
	// reached a member, the list is reduced to that member's address.
	Endpoints []string
	// WithEtcd is set if the command also connects to an etcd. The certificate flags may then be meant only for etcd.
	WithEtcd bool
	// Network, if not nil, replaces the operating system's network.
	Network address.Host

	given        []string // the initial value of Endpoints
	etcdctl      etcdctlFlags
	routePrefix  string // empty, or a path without a slash at its end
	timeout      time.Duration
	certificates certificates
	token        clusterToken
	tls          *tls.Config
	transport    *http.Transport // nil: each request opens a connection
	checked      *sync.Map       // has the endpoints that have passed checkRelease
	tlsVariables []string        // the environment variables that have set a flag for TLS
}

// New returns a Client and registers its command-line flags in flags. network may be nil.
func New(flags *pflag.FlagSet, network address.Host) *Client {
	c := &Client{Network: network, checked: new(sync.Map)}
	c.Do = c.do
	flags.StringSliceVar(&c.Endpoints, "endpoint", []string{"127.0.0.1:2379"},
		"client address of a member; of several, the first that has a quorum is used (also --endpoints; env MUSTER_ENDPOINT)")
	flags.StringVar(&c.routePrefix, "route-prefix", "", "path below which a program that embeds muster serves /v1/, such as /shards/7")
	flags.StringVar(&c.User, "user", "", "NAME[:PASSWORD] to log in with, if authentication is enabled (env MUSTER_USER)")
	flags.StringVar(&c.Password, "password", "", "password of --user; other users of this machine can see it, so prefer MUSTER_USER")
	config.DurationVar(flags, &c.timeout, "timeout", 5*time.Second, "how long to wait for a response (also --command-timeout)")
	c.certificates.register(flags)
	c.token.register(flags)
	c.etcdctl.register(flags)
	return c
}

// Complete finishes configuring c: it reads the environment, loads the certificates, and validates the settings. If
// --user has no password and the input is a terminal, it asks for one. Prompts and warnings go to the prompt writer.
func (c *Client) Complete(flags *pflag.FlagSet, env map[string]string, in io.Reader, prompt io.Writer) error {
	sources, err := c.etcdctl.load(flags, env)
	if err != nil {
		return err
	}
	hasCertificates := c.certificates.given() && (!c.WithEtcd || !c.onlyForEtcd(flags, env, prompt))
	if err := c.token.load(flags, env, hasCertificates); err != nil {
		return err
	}
	if c.token.warning != "" {
		fmt.Fprintln(prompt, "warning:", c.token.warning)
	}
	c.tlsVariables = c.findTLSVariables(flags, sources)
	secure := hasCertificates || !c.etcdctl.insecureTransport || c.token.tls != nil
	if c.Endpoints, err = parseEndpoints(c.Endpoints, "--endpoint, MUSTER_ENDPOINT or ETCDCTL_ENDPOINTS", secure); err != nil {
		return err
	}
	c.given = slices.Clone(c.Endpoints)
	if strings.ContainsAny(c.routePrefix, "?#:") {
		return cmdline.Usagef("--route-prefix %q: want only a path, such as /shards/7", c.routePrefix)
	}
	c.routePrefix = strings.TrimSuffix(path.Join("/", c.routePrefix), "/")
	if c.timeout <= 0 {
		return cmdline.Usagef("--timeout %v: must be greater than zero", c.timeout)
	}
	c.timeout += max(c.etcdctl.dialTimeout, 0)
	if c.tls = c.token.tls; c.tls == nil {
		if c.tls, err = c.certificates.config(); err != nil {
			return c.nameTLSVariables(err)
		}
	}
	c.Addr = c.Endpoints[0]
	return c.login(in, prompt)
}

// parseEndpoints returns each endpoint as host:port or https://host:port. If secure is
// true, endpoints without a scheme get https. The setting argument is the flag name to use
// in errors.
func parseEndpoints(list []string, setting string, secure bool) ([]string, error) {
	endpoints := address.List(strings.Join(list, ","))
	if len(endpoints) == 0 {
		return nil, cmdline.Usagef("no endpoint is given; set %s to the host:port of a member", setting)
	}
	for i, e := range endpoints {
		addr, err := address.Parse(e)
		if err != nil {
			return nil, cmdline.Usagef("endpoint %q %v; correct %s", e, err, setting)
		}
		endpoints[i] = addr.Lower().String()
		if addr.Scheme == "https" || addr.Scheme == "" && secure {
			endpoints[i] = "https://" + endpoints[i]
		}
	}
	return endpoints, nil
}

// Timeout returns a context that ends after --timeout.
func (c *Client) Timeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.timeout)
}

// WithTimeout calls request with a context that ends after --timeout.
func (c *Client) WithTimeout[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := c.Timeout(ctx)
	defer cancel()
	return request(ctx)
}

// RequestTimeout returns the value of --timeout.
func (c *Client) RequestTimeout() time.Duration { return c.timeout }

// do sends a request to the best endpoint. After a failure it tries the other endpoints, unless the request may have
// changed something.
func (c *Client) do(req *http.Request) (*http.Response, error) {
	for left := slices.Clone(c.Endpoints); ; {
		endpoint, err := c.choose(req.Context(), left)
		if err != nil {
			return nil, withConnectHint(err)
		}
		resp, err := c.send(endpoint, req)
		left = slices.DeleteFunc(left, func(e string) bool { return e == endpoint })
		unsent := errors.As(err, new(*unreachableError))
		hasNoData := err == nil && resp.StatusCode == http.StatusMisdirectedRequest // request has closed the body
		if len(left) > 0 && req.Context().Err() == nil && (unsent || hasNoData || err != nil && changesNothing(req)) {
			continue
		}
		if c.Addr = endpoint; !unsent {
			c.Endpoints = []string{endpoint}
		}
		return resp, withConnectHint(err)
	}
}

// send sends req to endpoint. A request under /v1/ is sent only to a member of a supported release.
func (c *Client) send(endpoint string, req *http.Request) (*http.Response, error) {
	if strings.HasPrefix(req.URL.Path, "/v1/") || req.URL.Path == quorumPath {
		if err := c.checkRelease(req.Context(), endpoint); err != nil {
			return nil, err
		}
	}
	return c.sendUnchecked(endpoint, req)
}

// sendUnchecked sends a copy of req to endpoint, with --route-prefix prepended to its path.
func (c *Client) sendUnchecked(endpoint string, req *http.Request) (_ *http.Response, err error) {
	out := req.Clone(req.Context())
	out.Host = ""
	if out.URL, err = url.Parse(address.URL(endpoint) + c.routePrefix + req.URL.RequestURI()); err != nil {
		return nil, cmdline.Usagef("endpoint %q: %v", endpoint, err)
	}
	if req.GetBody != nil {
		if out.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	if err := c.token.prove(out); err != nil {
		return nil, err
	}
	return c.request(endpoint, out)
}

// request sends req to endpoint. If that fails, it returns an error that explains the failure to the user.
func (c *Client) request(endpoint string, req *http.Request) (*http.Response, error) {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: c.tls, DialContext: address.Dialer(c.Network)}
	resp, err := (&http.Client{Transport: cmp.Or(c.transport, transport)}).Do(req)
	if err != nil {
		failure := requestError(req, endpoint, err)
		if req.URL.Scheme == "https" {
			failure = c.nameTLSVariables(failure)
		}
		return nil, cmp.Or(c.token.explain(endpoint, err), failure)
	}
	if resp.StatusCode == http.StatusOK && req.URL.Path == c.routePrefix+snapshotPath {
		return resp, nil // a snapshot may not fit into memory
	}
	// The body is read here, because an interrupted response also leaves the outcome unknown.
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, requestError(req, endpoint, err)
	}
	if resp.StatusCode == http.StatusBadRequest && bytes.HasPrefix(body, []byte(listener.SpeaksTLS)) {
		return nil, cmdline.WithHint(fmt.Errorf("the member at %s accepts only TLS connections", endpoint),
			"Use --endpoint https://"+endpoint+" and --cacert FILE with the certificate of the authority that signed the member's.\n"+
				"With a cluster token, --token-file FILE is enough.")
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// unreachableError reports that connecting to an endpoint failed, so the request was not
// sent.
type unreachableError struct {
	endpoint string
	err      error
}

func (e *unreachableError) Error() string {
	err := e.err
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err // without the address
	}
	return fmt.Sprintf("can't connect to a member at %s: %v", e.endpoint, err)
}

func (e *unreachableError) Unwrap() error { return e.err }

// errNoResponse means that a read was sent, and the connection broke or the time ran out.
var errNoResponse = errors.New("no response")

// changesNothing reports whether a request leaves the cluster unchanged. Requests for a certificate count as such: if
// the response is lost, the cluster may have recorded a new certificate, but nobody has received it, so a retry is
// harmless.
func changesNothing(req *http.Request) bool {
	return req.Method == http.MethodGet || strings.HasSuffix(req.URL.Path, "/v1/trust/certificates") ||
		strings.HasSuffix(req.URL.Path, "/v1/trust/renew")
}

// requestError converts the error of an HTTP request that got no response into an error for
// the user. If a request for a change may have reached the member, the error says that
// the outcome is unknown.
func requestError(req *http.Request, endpoint string, err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return &unreachableError{endpoint, op}
	}
	if err := explainTLS(endpoint, err); err != nil {
		return err
	}
	if inURL, ok := errors.AsType[*url.Error](err); ok {
		err = inURL.Err // without the URL
	}
	if changesNothing(req) {
		return fmt.Errorf("%w from %s: %w", errNoResponse, endpoint, err)
	}
	return &cmdline.ExitError{
		Err:  fmt.Errorf("no response from %s, so it is unknown whether the change was made: %w", endpoint, err),
		Code: cmdline.ExitUnknown, Hint: "Check with `muster status` before you repeat the command.",
	}
}
