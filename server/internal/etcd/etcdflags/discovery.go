package etcdflags

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// restartDiscoveryTimeout is the timeout for discovery when a node restarts. It is short, because the result is needed
// only if the node has not become a member yet.
const restartDiscoveryTimeout = 2 * time.Second

// planDiscovery sets t.Discover, and returns true, if a flag for discovery replaces --initial-cluster.
func (t *translator) planDiscovery() bool {
	var find func(ctx context.Context, own *url.URL, report func(string)) (string, error)
	srv, endpoints, list := t.given["discovery-srv"], t.given["discovery-endpoints"], t.given["initial-cluster"]
	switch {
	case (endpoints == "") != (t.given["discovery-token"] == ""):
		t.errorf("--discovery-endpoints and --discovery-token: set both, or none")
		return false
	case srv == "" && endpoints == "":
		return false
	case srv != "" && endpoints != "", list != "" && list != defaultCluster:
		t.errorf("--initial-cluster, --discovery-srv and --discovery-endpoints exclude each other: set only one")
		return false
	case srv != "":
		find = t.findInDNS
	default:
		find = t.findInService
	}
	own := t.ownURL(nil)
	t.Discover = func(ctx context.Context, report func(string)) error {
		if t.Started {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, restartDiscoveryTimeout)
			defer cancel()
		}
		list, err := find(ctx, own, report)
		switch {
		case err == nil:
			t.given["initial-cluster"] = list
			t.cluster()
		case t.Started:
			t.NoCluster = err
			t.set("peer-advertise", own.Host)
		default:
			return err
		}
		return errors.Join(t.errs...)
	}
	return true
}

// findInDNS returns the value of --initial-cluster from the SRV records of --discovery-srv.
func (t *translator) findInDNS(ctx context.Context, own *url.URL, _ func(string)) (string, error) {
	service, domain := "etcd-server", t.given["discovery-srv"]
	if isSecure(own) {
		service += "-ssl"
	}
	if suffix := t.given["discovery-srv-name"]; suffix != "" {
		service += "-" + suffix
	}
	_, records, err := Resolver.LookupSRV(ctx, service, "tcp", domain)
	if err != nil {
		return "", fmt.Errorf("--discovery-srv: %w", err)
	}
	var list []string
	found := false
	for _, r := range records {
		u := &url.URL{Scheme: own.Scheme, Host: net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port)))}
		name := "" // DNS doesn't have the names of the members
		if resolveAlike(u, own) {
			name, found = t.valueOr("name", "default"), true
		}
		list = append(list, name+"="+u.String())
	}
	if !found {
		return "", fmt.Errorf("--discovery-srv: no SRV record of _%s._tcp.%s leads to %s, the --initial-advertise-peer-urls of this member",
			service, domain, own)
	}
	slices.Sort(list) // DNS shuffles the records
	return strings.Join(list, ","), nil
}
