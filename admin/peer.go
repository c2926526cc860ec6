package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
)

// peerResponse is the response to a request between members. The request is the path and query of
// a GET request. Members may run different releases, so both formats must stay compatible.
type peerResponse[T any] struct {
	Body  T      `json:"body"`
	Error *Error `json:"error,omitempty"`
}

// Answer handles a request from the handler of another member. It is a [muster.RequestHandler].
func (h *Handler) Answer(ctx context.Context, _ cluster.NodeID, request []byte) ([]byte, error) {
	u, err := url.ParseRequestURI(string(request))
	if err != nil {
		return nil, err
	}
	// Serve only these read-only routes. Requests between members bypass the embedding program's authentication, so
	// they must not change anything.
	var response peerResponse[any]
	switch u.Path {
	case "/v1/status":
		response.Body = h.ownStatus(h.node.Status())
	case "/v1/disk":
		response.Body = h.ownDisk()
	case "/v1/plan":
		if response.Body, err = h.node.Plan(ctx, u.Query().Get("if")); err != nil {
			_, response.Error = h.errorResponse(err)
		}
	default:
		return nil, fmt.Errorf("%w: %s is not served to members", muster.ErrRefused, u.Path)
	}
	return json.Marshal(response)
}

// ask sends a request for path to another member. An error response is returned as an [*Error].
func ask[T any](ctx context.Context, h *Handler, m cluster.Member, path string) (body T, err error) {
	timeout := h.cfg.PeerTimeout
	if st := h.node.Status(); replicated.InOtherRegion(st, m.Zone) {
		// The member is in another region, and a connection between regions may be down for days. If it is known to be
		// down, fail at once. Otherwise double the timeout to allow for the longer round trips.
		if link, _ := st.Member(m.ID); !link.Connected && link.Err != "" {
			return body, noAnswer(m.PeerAddr, timeout, errors.New(strings.TrimPrefix(link.Err, m.PeerAddr+": ")))
		}
		timeout *= 2
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	b, err := h.node.Ask(ctx, m.ID, append([]byte{h.cfg.RequestType}, path...))
	if errors.Is(err, muster.ErrRefused) {
		return body, fmt.Errorf("%w at %s: the member is starting, or its program has no admin handler", errNoAnswer, m.PeerAddr)
	}
	if err != nil {
		return body, noAnswer(m.PeerAddr, timeout, err)
	}
	var response peerResponse[T]
	if err = json.Unmarshal(b, &response); err == nil && response.Error != nil {
		err = response.Error
	}
	return response.Body, err
}

// noAnswer returns a short error for an unanswered request to addr. It doesn't wrap err, which might say that the
// outcome is unknown. That would be misleading, because the request is read-only.
func noAnswer(addr string, timeout time.Duration, err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w at %s within %s", errNoAnswer, addr, timeout)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		err = op.Err
	}
	return fmt.Errorf("%w at %s: %s", errNoAnswer, addr, strings.TrimPrefix(err.Error(), muster.ErrUnreachable.Error()+": "+addr+": "))
}

// askAll fetches path from all members concurrently, and returns the results in the order of st.Members. The local
// result comes from own().
func askAll[T any](ctx context.Context, h *Handler, st *cluster.Status, path string, own func() T) ([]T, []error) {
	bodies, errs := make([]T, len(st.Members)), make([]error, len(st.Members))
	wait.Each(st.Members, func(i int, m cluster.MemberStatus) {
		if m.ID == st.Self.ID {
			bodies[i] = own()
			return
		}
		bodies[i], errs[i] = ask[T](ctx, h, m.Member, path)
	})
	return bodies, errs
}
