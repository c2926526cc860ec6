package member

import (
	"errors"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// call sends a request to another node; see [Network.Call]. If the connection is
// refused, the refusal is passed to [Member.Refused] before the callback runs.
func (m *Member) call(addr string, to cluster.NodeID, req wire.Request, timeout time.Duration, done CallDone) {
	m.runtime.Call(addr, to, req, timeout, func(resp wire.Response, hello wire.Hello, err error) {
		if r, ok := errors.AsType[*wire.Refusal](err); ok {
			m.Refused(r)
		}
		done(resp, hello, err)
	})
}

// askLeader sends a request to the leader.
func (m *Member) askLeader(req wire.Request, done func(wire.Response, error)) {
	leader, ok := m.view.Membership.Member(m.view.Status.Leader)
	if !ok {
		done(wire.Response{}, errors.New("its address is not known yet"))
		return
	}
	m.call(m.view.Addr(leader), leader.ID, req, CallTimeout, func(resp wire.Response, _ wire.Hello, err error) { done(resp, err) })
}
