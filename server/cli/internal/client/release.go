package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// checkRelease returns an error if the endpoint is a server of a release before the baseline, or doesn't respond. Such
// a server would ignore the fields of a request that it doesn't know, and report success.
// An endpoint that names no release, such as a program that embeds the library, passes.
func (c *Client) checkRelease(ctx context.Context, endpoint string) error {
	if _, ok := c.checked.Load(endpoint); ok {
		return nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "/version", nil)
	if err != nil {
		return err
	}
	resp, err := c.sendUnchecked(endpoint, req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var v etcdapi.Versions
	_ = json.NewDecoder(resp.Body).Decode(&v) // any other response names no release
	if clusterversion.IsBeforeBaseline(v.Muster) {
		return fmt.Errorf("the member at %s runs muster %s, and this command needs %s or later; use the command of release %[2]s "+
			"until you have upgraded the members (docs/operate/upgrading.md)", endpoint, v.Muster, clusterversion.Baseline.Release())
	}
	c.checked.Store(endpoint, true)
	return nil
}
