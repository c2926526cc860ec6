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

// Current waits until the member has applied all committed changes, and then calls read. If the member can't catch up
// quickly, Current calls read anyway, because some changes are allowed while the cluster refuses writes. The result may
// then be stale, so the caller must send its change even if it seems unnecessary. Without a quorum, the change fails.
func (c *Client) Current[T any](ctx context.Context, read func(context.Context) (T, error)) (T, error) {
	limited, cancel := context.WithTimeout(ctx, min(c.timeout/4, probeTimeout))
	defer cancel()
	if req, err := http.NewRequestWithContext(limited, http.MethodGet, quorumPath, nil); err == nil {
		endpoints := c.Endpoints
		if resp, err := c.do(req); err == nil {
			_ = resp.Body.Close() // only the wait matters
		} else {
			c.Endpoints = endpoints // undo any choice of a member that was made under the short timeout
		}
	}
	return c.WithTimeout(ctx, read)
}

// Compare calls change and returns its result. It calls read, which must be linearizable, before and after change. If
// the two states are equal, it marks the command as having changed nothing. The argument already is then the message.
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
	after, err := read(ctx) // fails if the change has invalidated the caller's credentials
	s.AlreadySo(err == nil && reflect.DeepEqual(before, after), "%s", already)
	return result, nil
}

// Refused reports whether err is a member's response with this value of [admin.Error.Code].
func Refused(err error, code string) bool {
	e, ok := errors.AsType[*admin.Error](err)
	return ok && e.Code == code
}
