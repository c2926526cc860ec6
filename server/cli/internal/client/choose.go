package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const (
	// headStart is the delay between the start of one endpoint's probe and that of the next.
	headStart = 100 * time.Millisecond
	// maxQuorumWait is how long choose waits for a member with a quorum before it takes any that responds.
	maxQuorumWait = 2 * time.Second
)

// fitness ranks an endpoint by the result of its probe. A greater value is better.
type fitness int

const (
	unreachable fitness = iota // also if the probe has no result yet
	connects                   // accepts connections but doesn't respond over HTTP, so it may serve only gRPC
	statusOnly                 // responds, but serves only the status, because it stores no data
	responds
	hasQuorum
)

// probeResult is an intermediate or final result of the probe of endpoints[index].
type probeResult struct {
	index   int
	fitness fitness
	err     error
	final   bool
}

// choose picks the endpoint for a request. It prefers the first member to confirm that it has a quorum and stores data,
// and falls back to the best one that responds. If there is only one endpoint, it is not probed.
//
// Connecting is not enough, because the kernel accepts connections even for a suspended process. A write sent to such a
// process can't be retried elsewhere, because it is applied when the process resumes.
func (c *Client) choose(ctx context.Context, endpoints []string) (string, error) {
	if len(endpoints) == 1 {
		return endpoints[0], nil
	}
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan probeResult, 2*len(endpoints))
	errs, found := make([]error, len(endpoints)), make([]fitness, len(endpoints))
	for i, e := range endpoints {
		errs[i] = &unreachableError{e, errSilent}
		probes.Go(func() {
			if wait.Sleep(ctx, time.Duration(i)*headStart) == nil {
				f, err := c.probe(ctx, e, func() { results <- probeResult{index: i, fitness: responds} })
				results <- probeResult{i, f, err, true}
			}
		})
	}
	patience, impatient := time.After(min(c.timeout/3, maxQuorumWait)), false
	for pending := len(endpoints); pending > 0 && ctx.Err() == nil; {
		select {
		case r := <-results:
			if ctx.Err() == nil {
				found[r.index], errs[r.index] = r.fitness, r.err
			}
			if r.final {
				pending--
			}
		case <-patience:
			impatient = true
		case <-ctx.Done():
		}
		if best := slices.Max(found); best == hasQuorum || impatient && best > unreachable {
			break
		}
	}
	if best := slices.Max(found); best > unreachable {
		return endpoints[slices.Index(found, best)], nil
	}
	return "", errors.Join(errs...)
}

// probe checks whether the member at endpoint has a quorum. It calls responded once the member is known to be
// reachable, before the quorum check, which may wait for an election.
func (c *Client) probe(ctx context.Context, endpoint string, responded func()) (fitness, error) {
	one := c.Only(endpoint) // of any release, because the request may be for etcd's API
	one.Do = func(req *http.Request) (*http.Response, error) { return c.sendUnchecked(endpoint, req) }
	st, err := one.Status(ctx)
	if errors.As(err, new(*unreachableError)) {
		return unreachable, err
	}
	if err == nil && !st.Self.NodeRole.StoresData() {
		return statusOnly, nil
	}
	if err == nil {
		responded()
		if st.Leader == 0 {
			return responds, nil
		}
	}
	// Check the quorum with a linearizable read, because a member keeps reporting a stopped leader for some time.
	req, reqErr := http.NewRequestWithContext(ctx, http.MethodGet, address.URL(endpoint)+quorumPath, nil)
	if reqErr != nil {
		return unreachable, reqErr
	}
	resp, reqErr := c.request(endpoint, req)
	if reqErr != nil {
		if err == nil {
			return responds, nil
		}
		return connects, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNotFound && err == nil { // the library has no such route
		return hasQuorum, nil
	}
	return responds, nil
}

// Only returns a client that sends its requests to one endpoint.
func (c *Client) Only(endpoint string) *admin.Client {
	send := func(req *http.Request) (*http.Response, error) { return c.send(endpoint, req) }
	return &admin.Client{Addr: endpoint, User: c.User, Password: c.Password, Do: send}
}

// Reader returns a client for a long series of requests. It stays with one member, and chooses again
// among all endpoints when that member fails. Unlike c, it is safe for concurrent use.
func (c *Client) Reader() *admin.Client {
	var last atomic.Pointer[string]
	base := *c
	send := func(req *http.Request) (*http.Response, error) {
		if endpoint := last.Load(); endpoint != nil {
			resp, err := base.send(*endpoint, req)
			if err != nil || resp.StatusCode >= http.StatusInternalServerError {
				last.Store(nil)
			}
			mayRepeat := changesNothing(req) || errors.As(err, new(*unreachableError))
			if err == nil || req.Context().Err() != nil || !mayRepeat {
				return resp, err
			}
		}
		all := base
		all.Endpoints = slices.Clone(base.given)
		resp, err := all.do(req)
		if err == nil {
			last.Store(&all.Addr)
		}
		return resp, err
	}
	return &admin.Client{Addr: c.Addr, User: c.User, Password: c.Password, Do: send}
}

// errSilent means that an endpoint has neither responded nor refused the connection.
var errSilent = errors.New("it does not respond")

// withConnectHint adds advice to err if it reports that no member could be reached.
func withConnectHint(err error) error {
	if !errors.As(err, new(*unreachableError)) {
		return err
	}
	return cmdline.WithHint(err, "Check that the member is running and that this is its client address "+
		"(--listen of `muster serve`).\nUse --endpoint HOST:PORT to name another member.")
}
