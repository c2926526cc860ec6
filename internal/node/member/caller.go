package member

import (
	"errors"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// caller sends requests to other nodes.
type caller struct {
	*shared
	refused func(*wire.Refusal) // called for each refused connection
}

// call sends a request to another node; see [Network.Call]. If the connection is
// refused, the refusal is passed to [Member.Refused] before the callback runs.
func (c *caller) call(addr string, to cluster.NodeID, req wire.Request, timeout time.Duration, done CallDone) {
	c.runtime.Call(addr, to, req, timeout, func(resp wire.Response, hello wire.Hello, err error) {
		if r, ok := errors.AsType[*wire.Refusal](err); ok {
			c.refused(r)
		}
		done(resp, hello, err)
	})
}

// probe sends an empty request, to learn which node responds at addr and to exchange handshakes with it.
func (c *caller) probe(addr string, to cluster.NodeID, timeout time.Duration, done func(wire.Hello, error)) {
	c.call(addr, to, wire.Request{Probe: &wire.Probe{}}, timeout, func(_ wire.Response, h wire.Hello, err error) { done(h, err) })
}

// askLeader sends a request to the leader.
func (c *caller) askLeader(req wire.Request, done func(wire.Response, error)) {
	leader, ok := c.view.Membership.Member(c.view.Status.Leader)
	if !ok {
		done(wire.Response{}, errors.New("its address is not known yet"))
		return
	}
	c.call(c.view.Addr(leader), leader.ID, req, CallTimeout, func(resp wire.Response, _ wire.Hello, err error) { done(resp, err) })
}
