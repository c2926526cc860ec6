package server

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/listener"
)

// maxRetryPause is the longest time for which a refusal for lack of memory is held back.
const maxRetryPause = 2 * time.Second

// retriedRefusal marks an error that refuses a request for lack of memory, and that etcd's Go client retries after
// only 25 ms.
type retriedRefusal struct{ error }

// GRPCStatus returns the status for the client.
func (e retriedRefusal) GRPCStatus() *status.Status { return status.Convert(e.error) }

// limitedReceiver registers gRPC services, and wraps their handlers of Put and Txn. The wrapper limits how many requests
// a connection receives at a time, and delays refusals. An interceptor can't do that: it runs only after a request has
// been received completely, and keeps the request in memory.
type limitedReceiver struct {
	grpc.ServiceRegistrar
	stopping context.Context //nolint:containedctx // ends with the server
}

// RegisterService implements grpc.ServiceRegistrar.
func (r limitedReceiver) RegisterService(desc *grpc.ServiceDesc, impl any) {
	limited := *desc
	limited.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		if m.MethodName == "Put" || m.MethodName == "Txn" { // other requests have no values
			limited.Methods[i].Handler = r.limit(m.Handler)
		}
	}
	r.ServiceRegistrar.RegisterService(&limited, impl)
}

func (r limitedReceiver) limit(handler grpc.MethodHandler) grpc.MethodHandler {
	return func(srv any, ctx context.Context, receive func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		resp, err := handler(srv, ctx, func(req any) error { return listener.Receive(ctx, receive, req) }, intercept)
		if _, retried := errors.AsType[retriedRefusal](err); retried {
			r.delayRetry(ctx) // the request's memory is free now
		}
		return resp, err
	}
}

// delayRetry waits before a refusal is sent. Otherwise the member would spend all its time receiving retries.
func (r limitedReceiver) delayRetry(ctx context.Context) {
	pause := maxRetryPause
	if deadline, ok := ctx.Deadline(); ok {
		pause = min(pause, max(time.Until(deadline)/2, 0))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.stopping, cancel)()
	_ = wait.Sleep(ctx, pause/2+rand.N(pause/2+1)) // the refusal follows in any case
}
