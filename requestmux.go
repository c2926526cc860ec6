package muster

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
)

// A RequestHandler handles a request from another member, as [Config.Answer] does.
type RequestHandler func(ctx context.Context, from cluster.NodeID, request []byte) ([]byte, error)

// RequestMux lets several parts of a program share [Node.Ask]. It dispatches each request to a handler based on its
// first byte, the request type. To install it, set [Config.Answer] to the mux's Answer method.
//
// The zero value has no handlers. The methods are safe for concurrent use, so handlers that need the [Node] can be
// added after [Start].
type RequestMux struct {
	handlers [256]atomic.Pointer[RequestHandler]
}

// Handle sets the handler for a type of request. The handler gets the request without its first
// byte. Handle panics if the type has a handler already.
func (m *RequestMux) Handle(requestType byte, h RequestHandler) {
	if !m.handlers[requestType].CompareAndSwap(nil, &h) {
		panic(fmt.Sprintf("muster: two handlers for requests of type %q", requestType))
	}
}

// Answer passes a request to its handler. It returns ErrRefused for a type without a handler, so
// that the sender can recognize a member that is starting or runs an earlier version.
func (m *RequestMux) Answer(ctx context.Context, from cluster.NodeID, request []byte) ([]byte, error) {
	if len(request) == 0 {
		return nil, fmt.Errorf("%w: empty request", ErrRefused)
	}
	h := m.handlers[request[0]].Load()
	if h == nil {
		return nil, fmt.Errorf("%w: this member does not handle requests of type %q", ErrRefused, request[0])
	}
	return (*h)(ctx, from, request[1:])
}
