package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// askIdle is how long an unused connection for [Transport.Ask] stays open.
const askIdle = 30 * time.Second

// ErrNoPeer is returned for a node that is not in the set of peers.
var ErrNoPeer = errors.New("not a peer of this node")

// Ask sends an application's request of at most [wire.MaxQuestion] bytes to a peer and returns the response. All such
// requests to a peer share one connection. If there is an error, sent reports whether the peer may have received it.
func (t *Transport) Ask(ctx context.Context, to cluster.NodeID, question []byte) (a wire.Answer, sent bool, err error) {
	ctx, end, err := t.begin(ctx)
	if err != nil {
		return wire.Answer{}, false, err
	}
	defer end()
	p := t.peer(to)
	if p == nil {
		return wire.Answer{}, false, fmt.Errorf("%s is %w", to, ErrNoPeer)
	}
	for {
		c, err := p.questionConn(ctx)
		if err != nil {
			return wire.Answer{}, false, err
		}
		a, sent, err := c.ask(ctx, question)
		// Retry only if no part of the request was written. Otherwise the peer may have executed it.
		if sent || !errors.Is(err, errConnEnded) {
			return a, sent, err
		}
	}
}

// errConnEnded is returned if a connection ended before a request of [Transport.Ask] was sent.
var errConnEnded = errors.New("connection ended")

// questionConn returns the connection that carries [Transport.Ask] requests to p,
// dialling p if necessary.
func (p *peer) questionConn(ctx context.Context) (*questionConn, error) {
	select {
	case p.dialling <- struct{}{}:
		defer func() { <-p.dialling }()
	case <-ctx.Done():
		return nil, fmt.Errorf("connect to %s: %w", p.id, context.Cause(ctx))
	}
	addr := p.address()
	if p.questions != nil && p.questions.usable(addr) {
		return p.questions, nil
	}
	c, _, err := p.t.connect(ctx, addr, wire.ForQuestions, p.id)
	if err != nil {
		return nil, err
	}
	q := &questionConn{conn: c, addr: addr, waiting: map[uint64]chan wire.Answer{}, used: time.Now(), done: make(chan struct{})}
	p.questions = q
	stop := context.AfterFunc(p.ctx, func() { c.Close() })
	p.t.wg.Go(func() {
		defer stop()
		q.end(q.readAnswers())
	})
	return q, nil
}

// questionConn is a connection that carries this node's [Transport.Ask] requests to
// one peer.
type questionConn struct {
	*conn
	addr string
	done chan struct{} // closed when no more answers can arrive

	mu      sync.Mutex
	last    uint64                      // number of the last question
	waiting map[uint64]chan wire.Answer // by the number of the question
	used    time.Time                   // when the last question ended
	ended   bool                        // no more questions may be sent
	err     error                       // why the connection ended; set before done is closed
}

// usable reports whether requests to addr can be sent on the connection. If the connection is to a different address,
// usable closes it.
func (q *questionConn) usable(addr string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.addr != addr && !q.ended {
		q.ended = true
		q.Close()
	}
	return !q.ended && !q.outdated.Load() // an outdated connection stays open only for the requests in flight
}

func (q *questionConn) ask(ctx context.Context, question []byte) (a wire.Answer, sent bool, err error) {
	answer := make(chan wire.Answer, 1)
	q.mu.Lock()
	if q.ended {
		q.mu.Unlock()
		return wire.Answer{}, false, errConnEnded
	}
	// A number is never reused, so a late response to a cancelled request can't reach another caller.
	q.last++
	number := q.last
	q.waiting[number] = answer
	q.mu.Unlock()
	defer func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.waiting, number)
		q.used = time.Now()
	}()
	if err := q.writeFrame(wire.AppendQuestion(nil, wire.Question{Number: number, Body: question})); err != nil {
		q.Close() // a part of the frame may have been written
		return wire.Answer{}, true, fmt.Errorf("%s: ask: %w", q.addr, err)
	}
	select {
	case a := <-answer:
		return a, true, nil
	case <-q.done:
		select {
		case a := <-answer:
			return a, true, nil
		default:
			return wire.Answer{}, true, q.err
		}
	case <-ctx.Done():
		_ = q.writeFrame(wire.AppendGivenUp(nil, number)) // so that the peer can stop its work
		return wire.Answer{}, true, fmt.Errorf("%s did not respond to the request: %w", q.addr, context.Cause(ctx))
	}
}

// readAnswers passes a peer's responses to the callers that wait for them. It returns when the connection breaks, is
// silent for idleTimeout, or was not used for askIdle.
func (q *questionConn) readAnswers() error {
	in := bufio.NewReaderSize(q.conn, 16<<10)
	for !q.endIfIdle() {
		if err := q.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
			return err
		}
		kind, payload, err := wire.ReadFrame(in, nil, wire.MaxQuestion+16)
		switch {
		case isTimeout(err):
			return fmt.Errorf("%s: silent for %s: %w", q.addr, idleTimeout, err)
		case err != nil:
			return fmt.Errorf("%s: connection lost: %w", q.addr, err)
		case kind != wire.KindAnswer:
			return fmt.Errorf("%s: %w: got a frame of kind %d instead of a response", q.addr, wire.ErrCorruptFrame, kind)
		case len(payload) == 0: // a keep-alive frame
			continue
		}
		a, err := wire.DecodeAnswer(payload)
		if err != nil {
			return fmt.Errorf("%s: %w", q.addr, err)
		}
		q.mu.Lock()
		answer := q.waiting[a.Number]
		delete(q.waiting, a.Number)
		q.mu.Unlock()
		if answer != nil {
			answer <- a
		}
	}
	return errConnEnded
}

// endIfIdle marks the connection as ended if it has been idle for askIdle. It reports whether the connection has ended.
func (q *questionConn) endIfIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 && time.Since(q.used) >= askIdle {
		q.ended = true
	}
	return q.ended
}

func (q *questionConn) end(err error) {
	q.Close()
	q.mu.Lock()
	q.ended, q.err = true, err
	q.mu.Unlock()
	close(q.done)
}
