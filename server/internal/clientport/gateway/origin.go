package gateway

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"sync/atomic"

	"google.golang.org/grpc/metadata"
)

// Origin describes the client of an HTTP request or a gRPC call. If the handler makes calls on an [InProcess]
// connection, they carry the Origin, so that the server attributes them to that client.
type Origin struct {
	Host   string
	Sender Sender // zero unless the audit log records the in-process calls in place of the client's request
	// ReadKeys is set once the audit log has been told that the console has read keys for the request.
	ReadKeys bool

	callID    string // the key of a [Call] in Gateway.calls; empty unless the request is to the gateway
	forwarded atomic.Bool
	lastErr   atomic.Pointer[error]
}

// Sender identifies a client in the audit log.
type Sender struct {
	Via          string // the protocol
	Addr         string
	Cert, Serial string // of the verified client certificate
	Authority    string // the subject of the trusted certificate with which it was verified
}

// OriginKey is the context key of an *[Origin].
type OriginKey struct{}

// OriginOf returns the Origin of the request to which ctx belongs, or a new one if there is none.
func OriginOf(ctx context.Context) *Origin {
	if o, ok := ctx.Value(OriginKey{}).(*Origin); ok {
		return o
	}
	return new(Origin)
}

// Forwarded reports whether the handler has made an in-process call.
func (o *Origin) Forwarded() bool { return o.forwarded.Load() }

// LastError returns the error of the handler's last unary in-process call that has failed, or nil.
func (o *Origin) LastError() error {
	if err := o.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}

// originField is the gRPC metadata key of an [Origin]. Its values begin with secret, which no client knows.
const originField = "muster-origin-bin"

var secret = rand.Text()

// Forward adds the Origin in ctx, if there is one, to the outgoing gRPC metadata. An [InProcess] connection does that
// for each call. The metadata is a copy, because a call may outlast the client's request.
func Forward(ctx context.Context) context.Context {
	o, ok := ctx.Value(OriginKey{}).(*Origin)
	if !ok {
		return ctx
	}
	const k = originField
	s := &o.Sender
	return metadata.AppendToOutgoingContext(ctx, k, secret, k, o.Host, k, o.callID,
		k, s.Via, k, s.Addr, k, s.Cert, k, s.Serial, k, s.Authority)
}

// ReceivedOrigin returns the Origin that an incoming gRPC call carries, or nil if the call is not from [Forward].
func ReceivedOrigin(ctx context.Context) *Origin {
	const n = 8
	v := metadata.ValueFromIncomingContext(ctx, originField)
	v = v[max(len(v)-n, 0):] // earlier values may be from the headers of an HTTP client
	if len(v) < n || subtle.ConstantTimeCompare([]byte(v[0]), []byte(secret)) != 1 {
		return nil
	}
	return &Origin{Host: v[1], callID: v[2], Sender: Sender{Via: v[3], Addr: v[4], Cert: v[5], Serial: v[6], Authority: v[7]}}
}
