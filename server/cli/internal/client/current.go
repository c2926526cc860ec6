package client

import (
	"context"
	"errors"
	"net/http"
	"reflect"

	"github.com/musterhq/muster/admin"
)

// quorumPath is the route that makes a linearizable read.
const quorumPath = "/readyz/linearizable_read"

// Current waits until the member has applied all committed changes, and then calls read, which would otherwise return
// an outdated state. If the member can't catch up at once, Current calls read anyway, because some changes are allowed
// while the cluster refuses writes. So the caller must still send its change, which fails without a quorum.
func (c *Client) Current[T any](ctx context.Context, read func(context.Context) (T, error)) (T, error) {
	limited, cancel := context.WithTimeout(ctx, min(c.timeout/4, probeTimeout))
	defer cancel()
	if req, err := http.NewRequestWithContext(limited, http.MethodGet, quorumPath, nil); err == nil {
		endpoints := c.Endpoints
		if resp, err := c.do(req); err == nil {
			_ = resp.Body.Close() // only the wait matters
		} else {
			c.Endpoints = endpoints // the time was too short to choose a member
		}
	}
	return c.WithTimeout(ctx, read)
}

// Compare calls change and returns its result. It reads the state before and after the call. If the two states are
// equal, it reports that nothing was changed, with the message in the argument already. read must be linearizable.
func (s *Session) Compare[State, Result any](
	ctx context.Context, read func(context.Context) (State, error), change func(context.Context) (Result, error), already string,
) (result Result, _ error) {
	before, err := read(ctx)
	if err != nil {
		return result, err
	}
	if result, err = change(ctx); err != nil {
		return result, err
	}
	after, err := read(ctx) // fails if the change has ended the caller's credentials
	s.AlreadySo(err == nil && reflect.DeepEqual(before, after), "%s", already)
	return result, nil
}

// Refused reports whether err is a member's response with this value of [admin.Error.Code].
func Refused(err error, code string) bool {
	e, ok := errors.AsType[*admin.Error](err)
	return ok && e.Code == code
}
