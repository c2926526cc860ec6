package transport

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
)

// The delay between connection attempts doubles from firstPause to lastPause, with up to 25% of jitter subtracted. It
// is capped at busyPause while messages are queued. It is capped at absentPause while nothing listens at the address,
// so that a member that restarts with an empty disk is dialled before it founds a new cluster. Just after a connection
// has broken, Config.RedialInterval applies instead.
const (
	firstPause  = 100 * time.Millisecond
	lastPause   = 2 * time.Second
	busyPause   = 500 * time.Millisecond
	absentPause = 250 * time.Millisecond
	steady      = 2 * time.Second // after a connection of this duration, the pause is firstPause again
)

// peer is a node to which the transport keeps a connection for messages. Its
// goroutine (run) sends the queued messages.
type peer struct {
	t          *Transport
	id         cluster.NodeID
	ctx        context.Context // ends when the peer is removed
	cancel     context.CancelFunc
	queued     chan struct{} // capacity 1: there are new messages in the queue
	connectNow chan struct{} // capacity 1: end the pause, or use the new address
	traffic    traffic

	dialling  chan struct{} // capacity 1: guards questions; a channel, so that waiting for it can be canceled
	questions *questionConn // nil: not connected yet

	mu       sync.Mutex
	state    PeerStatus // without the counters and the error, which status adds
	queue    queue
	err      error  // of the last attempt or connection; nil: connected
	reported string // the refusal that Handler.Refused was called with
}

func newPeer(t *Transport, id cluster.NodeID, addr string) *peer {
	ctx, cancel := context.WithCancel(t.ctx)
	return &peer{
		t: t, id: id, ctx: ctx, cancel: cancel, state: PeerStatus{ID: id, Addr: addr, Began: time.Now()},
		queued: make(chan struct{}, 1), connectNow: make(chan struct{}, 1), dialling: make(chan struct{}, 1),
	}
}

// push queues a batch. It returns false if the queue is full.
func (p *peer) push(b *wire.Batch) bool {
	p.mu.Lock()
	ok := p.queue.push(b, p.t.cfg.MaxQueueBytes, time.Now())
	p.mu.Unlock()
	if ok {
		wait.Notify(p.queued)
	}
	return ok
}

func (p *peer) address() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.Addr
}

func (p *peer) setAddress(addr string) {
	p.mu.Lock()
	same := p.state.Addr == addr
	p.state.Addr = addr
	p.mu.Unlock()
	if !same {
		wait.Notify(p.connectNow)
	}
}

func (p *peer) status() PeerStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.state
	s.QueueBytes, s.Dropped = p.queue.bytes, p.queue.dropped
	s.Sent, s.Received = p.traffic.sent.Load(), p.traffic.received.Load()
	if p.err != nil {
		s.Err = strings.TrimPrefix(p.err.Error(), s.Addr+": ")
		s.Refusal, _ = errors.AsType[*wire.Refusal](p.err)
		_, s.OwnRefusal = errors.AsType[*OwnRefusal](p.err)
	}
	return s
}

// run maintains a connection to the peer and sends the queued messages, until the peer is removed.
func (p *peer) run() {
	cfg := &p.t.cfg
	var backoff time.Duration
	var broke time.Time // when the last connection ended
	for p.ctx.Err() == nil {
		addr := p.address()
		c, hello, err := p.t.connect(p.ctx, addr, wire.ForMessages, p.id)
		absent := nobodyListens(err)
		var lasted time.Duration
		if err == nil {
			start := time.Now()
			p.setConnected(start, hello)
			err = p.sendMessages(c, addr)
			broke = time.Now()
			lasted = broke.Sub(start)
		}
		if p.ctx.Err() != nil {
			return
		}
		p.setDisconnected(addr, err)
		// Only a refused or closed connection is a sign of a crash. After a timeout, the peer may be running behind a
		// partition.
		if absent {
			cfg.OnLink(p.id, wire.DialRefused)
		}
		if lasted >= steady {
			backoff = 0
		}
		switch {
		case p.address() != addr:
		case lasted >= cfg.RedialInterval:
			// Dial at once, to find out whether the peer has crashed.
		case absent && time.Since(broke) < cfg.RedialTime:
			p.pause(cfg.RedialInterval)
		default:
			backoff = wait.Backoff(backoff, firstPause, lastPause)
			d := backoff
			if absent {
				d = min(d, absentPause)
			}
			p.pause(d - rand.N(d/4+1))
		}
	}
}

func (p *peer) setConnected(now time.Time, hello wire.Hello) {
	p.mu.Lock()
	p.state.Connected, p.state.Since, p.err, p.reported = true, now, nil, ""
	p.state.Release, p.state.Features = hello.Version, hello.Features
	p.mu.Unlock()
	p.t.cfg.OnLink(p.id, wire.DialAnswered)
	p.t.cfg.Logger.Debug("connected to peer", "peer", p.id.String(), "addr", p.address())
}

// setDisconnected records err as the cause of the disconnect, drops expired messages, and notifies the Handler.
func (p *peer) setDisconnected(addr string, err error) {
	now := time.Now()
	refusal, refused := errors.AsType[*wire.Refusal](err)
	_, own := errors.AsType[*OwnRefusal](err)
	p.mu.Lock()
	wasConnected := p.state.Connected
	if wasConnected {
		p.state.Since = now
	}
	p.state.Connected, p.state.Release, p.state.Features, p.err = false, "", nil, err
	expired := p.queue.expire(now.Add(-maxQueueAge))
	unreachable := wasConnected || expired || p.queue.bytes > 0
	report := refused && !own && refusal.Error() != p.reported
	if report {
		p.reported = refusal.Error()
	}
	p.mu.Unlock()
	if unreachable {
		p.t.unreachable.add(p.id)
	}
	p.t.cfg.Logger.Debug("not connected to peer", "peer", p.id.String(), "addr", addr, "err", err)
	if report {
		p.t.cfg.Handler.Refused(p.id, addr, refusal)
	}
}

// pause waits for at most d before the next attempt to connect.
func (p *peer) pause(d time.Duration) {
	start := time.Now()
	for {
		p.mu.Lock()
		if p.queue.bytes > 0 {
			d = min(d, busyPause)
		}
		p.mu.Unlock()
		select {
		case <-p.queued:
			continue
		case <-time.After(d - time.Since(start)):
		case <-p.connectNow:
		case <-p.ctx.Done():
		}
		return
	}
}
