package transport

import (
	"bufio"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
)

// maxAnswering is how many [Transport.Ask] requests from one peer are handled
// concurrently.
const maxAnswering = 64

// answerer serves the [Transport.Ask] requests that arrive on one accepted connection.
type answerer struct {
	*conn
	peer wire.Hello
	ctx  context.Context
	wg   sync.WaitGroup

	// running is a semaphore that bounds the number of requests being handled or answered. It provides backpressure: if
	// the peer stops reading responses, this node stops reading requests.
	running chan struct{}

	mu      sync.Mutex
	cancels map[uint64]context.CancelFunc // by the number of the question
}

// serveQuestions serves a peer's [Transport.Ask] requests until the connection ends.
// It returns after all its calls of the Handler have returned.
func (t *Transport) serveQuestions(c *conn, peer wire.Hello) error {
	if err := c.SetDeadline(time.Time{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(t.ctx)
	a := &answerer{conn: c, peer: peer, ctx: ctx, cancels: map[uint64]context.CancelFunc{}}
	a.running = make(chan struct{}, 2*maxAnswering)
	defer a.wg.Wait()
	defer c.Close()
	defer cancel()
	a.wg.Go(func() { // keep-alive frames
		for wait.Tick(ctx, keepAliveInterval) == nil {
			a.send(wire.AppendFrame(nil, wire.KindAnswer, nil))
		}
	})
	in := bufio.NewReaderSize(c, 16<<10)
	for {
		kind, payload, err := wire.ReadFrame(in, nil, wire.MaxQuestion+16)
		if err != nil {
			return fmt.Errorf("read questions: %w", err)
		}
		q, err := wire.DecodeQuestion(payload)
		switch {
		case err != nil:
			return fmt.Errorf("read questions: %w", err)
		case kind == wire.KindQuestion:
			a.answer(q)
		case kind == wire.KindGivenUp:
			a.cancel(q.Number)
		default:
			return fmt.Errorf("read requests of a peer: %w: unexpected frame kind %d", wire.ErrCorruptFrame, kind)
		}
	}
}

// answer handles a peer's request in a new goroutine, which sends the response.
func (a *answerer) answer(q wire.Question) {
	ctx, cancel := context.WithCancel(a.ctx)
	a.mu.Lock()
	busy := len(a.cancels) >= maxAnswering
	if !busy {
		a.cancels[q.Number] = cancel
	}
	a.mu.Unlock()
	if busy {
		cancel()
		text := fmt.Appendf(nil, "%d questions are being answered already", maxAnswering)
		a.send(wire.AppendAnswer(nil, wire.Answer{Number: q.Number, Verdict: wire.Busy, Body: text}))
		return
	}
	select {
	case a.running <- struct{}{}:
	case <-ctx.Done():
		cancel()
		return
	}
	a.wg.Go(func() {
		defer func() { <-a.running }()
		defer cancel()
		answer := a.t.cfg.Handler.Question(ctx, a.peer, q.Body)
		a.mu.Lock()
		delete(a.cancels, q.Number)
		a.mu.Unlock()
		if ctx.Err() != nil {
			return
		}
		answer.Number = q.Number
		if len(answer.Body) > wire.MaxQuestion {
			answer.Verdict = wire.Failed
			answer.Body = fmt.Appendf(nil, "the answer has %d bytes, more than %d", len(answer.Body), wire.MaxQuestion)
		}
		a.send(wire.AppendAnswer(nil, answer))
	})
}

// cancel cancels the context of the request with the given number, because the peer no
// longer waits for the response.
func (a *answerer) cancel(number uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if cancel := a.cancels[number]; cancel != nil {
		cancel()
	}
}

// send writes a frame. It closes the connection if that fails, because a part of the
// frame may have been written.
func (a *answerer) send(frame []byte) {
	if a.writeFrame(frame) != nil {
		a.Close()
	}
}
