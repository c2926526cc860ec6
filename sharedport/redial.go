package sharedport

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// redialPause is how long to wait before dialling an address again after it has refused a connection. All Raft groups
// that dial it during the pause share one attempt. The pause must be short compared with the time that a node waits
// before it replaces a crashed leader.
const redialPause = 2 * time.Millisecond

// redial is a connection attempt shared by several Raft groups.
//
// When a peer process dies, each group's node redials it 50 times per election timeout. With hundreds of groups,
// separate attempts would starve the elections of CPU time.
type redial struct {
	due     chan struct{} // closed when the attempt may begin; no caller joins it afterwards
	begun   atomic.Bool
	done    chan struct{} // closed when the attempt has ended, and refusal is set
	refusal error         // nil if the attempt had any other result
}

// dial connects to addr. After a refused connection, callers back off briefly and then share a single attempt. If that
// is refused too, they all return its error, which can't be stale because the attempt began after their calls.
// Otherwise the remaining callers dial their own connections.
func (p *Port) dial(ctx context.Context, addr string) (net.Conn, error) {
	p.mu.Lock()
	r := p.redials[addr]
	p.mu.Unlock()
	if r == nil {
		return p.dialNow(ctx, addr)
	}
	<-r.due
	if r.begun.CompareAndSwap(false, true) {
		defer close(r.done)
		c, err := p.dialNow(ctx, addr)
		if errors.Is(err, syscall.ECONNREFUSED) {
			r.refusal = err
		}
		return c, err
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r.refusal != nil {
		return nil, r.refusal
	}
	return p.dialNow(ctx, addr)
}

// dialNow connects to addr. After a refusal, it schedules a redial.
func (p *Port) dialNow(ctx context.Context, addr string) (net.Conn, error) {
	c, err := p.network.Dial(ctx, addr)
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return c, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.redials[addr] == nil {
		r := &redial{due: make(chan struct{}), done: make(chan struct{})}
		p.redials[addr] = r
		time.AfterFunc(redialPause, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			delete(p.redials, addr)
			close(r.due)
		})
	}
	return nil, err
}
