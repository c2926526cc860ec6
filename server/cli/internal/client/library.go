package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// probeTimeout is how long ExplainLibrary waits for all of its requests.
const probeTimeout = time.Second

// ExplainLibrary takes the error of a command that needs muster's server. If the endpoint is a program that
// embeds only the library, it returns an error that says so. Otherwise it returns err.
func (c *Client) ExplainLibrary(ctx context.Context, err error) error {
	if _, refused := errors.AsType[*admin.Error](err); refused || cmdline.ExitCodeOf(err) != cmdline.ExitFailed {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(c.timeout, probeTimeout))
	defer cancel()
	if !c.embedsLibrary(ctx) {
		return err
	}
	return cmdline.WithHint(fmt.Errorf("this command needs a muster server; the program at %s embeds only the library, and has no etcd API", c.Addr),
		"The commands about the cluster work with it, such as `muster status`, `muster why` and `muster members`.")
}

// embedsLibrary reports whether the endpoint is a program that embeds muster's Raft library, rather than the muster
// server. Such a program serves the routes of package admin, but neither /version nor the route for migrations. Both
// are tried, because a proxy may hide /version.
func (c *Client) embedsLibrary(ctx context.Context) bool {
	if v, _ := admin.Get[etcdapi.Versions](ctx, &c.Client, "/version"); v.Muster != "" {
		return false
	}
	if st, err := c.Status(ctx); err != nil || st.Stage == "" {
		return false
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address.URL(c.Addr)+"/v1/migration", nil)
	if err != nil {
		return false
	}
	if c.User != "" { // the program may authenticate all requests
		req.SetBasicAuth(c.User, c.Password)
	}
	resp, err := c.do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusNotFound
}
