package dns

import (
	"context"
	"errors"
	"net"
)

// newResolver returns Go's own resolver, whose connections are closed when their lookup is canceled. Without that, a
// canceled lookup would still wait for the response of the server.
func newResolver() *net.Resolver {
	return &net.Resolver{
		PreferGo: true,
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() {
				if errors.Is(ctx.Err(), context.Canceled) { // at a deadline, the resolver reports a timeout by itself
					_ = c.Close()
				}
			})
			return c, nil
		},
	}
}
