package listener

import (
	"container/list"
	"context"
	"sync"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// minReceiving is the lowest value of Config.MaxReceiving.
const minReceiving = 8

// Receive waits until the connection of the gRPC call is receiving fewer than Config.MaxReceiving requests, and then
// calls receive(req). ctx is the context of that call.
//
// A client sends its requests interleaved, and gRPC buffers a whole request once its handler asks for it. So
// a burst of large requests would be in memory at once, before any could be refused. Until receive is called, gRPC
// accepts only one flow control window of the request.
func Receive(ctx context.Context, receive func(any) error, req any) error {
	c := connOfCall(ctx)
	if c == nil {
		return receive(req)
	}
	if err := c.receivers.begin(ctx); err != nil {
		return status.FromContextError(err).Err()
	}
	defer c.receivers.end()
	return receive(req)
}

// receivers limits how many requests a connection receives at a time. The sizes and keys of the waiting requests are
// not known yet. So the newest goes first, and a small request doesn't wait for the whole of an earlier burst.
type receivers struct {
	mu      sync.Mutex
	free    int
	waiting list.List // of chan struct{}, which is closed when the request may be received
}

func (r *receivers) begin(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.free > 0 {
		r.free--
		return nil
	}
	admitted := make(chan struct{})
	place := r.waiting.PushBack(admitted)
	r.mu.Unlock()
	select {
	case <-admitted:
	case <-ctx.Done():
	}
	r.mu.Lock()
	select {
	case <-admitted:
		return nil
	default:
		r.waiting.Remove(place)
		return ctx.Err()
	}
}

func (r *receivers) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if newest := r.waiting.Back(); newest != nil {
		close(r.waiting.Remove(newest).(chan struct{}))
	} else {
		r.free++
	}
}

// connOfCall returns the connection on which a gRPC call has arrived, or nil.
func connOfCall(ctx context.Context) *conn {
	if p, ok := peer.FromContext(ctx); ok {
		if local, ok := p.LocalAddr.(localAddr); ok {
			return local.conn
		}
	}
	return nil
}
