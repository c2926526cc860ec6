package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
)

// maxExplainTime limits how long [Client.Explain] spends querying the members.
const maxExplainTime = 4 * time.Second

// Explain diagnoses a timeout or no-leader error by asking a member what the cluster is waiting for. It returns that
// member's endpoint and response. The response is nil for other errors, or if no member responds.
func (c *Client) Explain(ctx context.Context, err error) (endpoint string, why *admin.WhyAnswer) {
	refused, _ := errors.AsType[*admin.Error](err)
	waits := refused != nil && (refused.Code == admin.CodeNoLeader || refused.Code == admin.CodeUnknownOutcome)
	if !waits && !timedOut(err) || errors.As(err, new(*unreachableError)) {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxExplainTime)
	defer cancel()
	quick := *c
	quick.timeout = time.Second
	if endpoint, err = quick.choose(ctx, c.given); err != nil {
		return "", nil
	}
	one := c.Only(endpoint)
	// Use a short timeout, so that an unresponsive member doesn't double the command's running time.
	first, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	own, err := admin.Get[admin.WhyAnswer](first, one, "/v1/why")
	if err != nil {
		return "", nil
	}
	if all, err := one.Why(ctx); err == nil {
		return endpoint, &all
	}
	return endpoint, &own
}

// AwaitLeader waits until a member knows a leader, and returns that member's status. It also waits for nodes that are
// still starting or founding their cluster.
func (c *Client) AwaitLeader(ctx context.Context) (cluster.Status, error) {
	var last error
	for pause := retryInterval; ; pause = wait.Backoff(pause, retryInterval, maxRetryInterval) {
		c.Endpoints = slices.Clone(c.given)
		st, err := c.Status(ctx)
		switch refused, _ := errors.AsType[*admin.Error](err); {
		case err == nil && st.Leader != 0:
			return st, nil
		case err == nil:
			last = errors.New("the cluster is not founded yet, or has no leader; nothing was changed")
		case ended(ctx) && last != nil:
		case errors.As(err, new(*unreachableError)),
			refused != nil && (refused.Code == admin.CodeNoLeader || refused.Code == admin.CodeNotMember):
			last = err
		default:
			return st, err
		}
		if wait.Sleep(ctx, pause) != nil {
			if errors.As(last, new(*unreachableError)) {
				return st, last
			}
			return st, &timeoutError{c.timeout, last}
		}
	}
}

// timedOut reports whether the time for a request has run out, here or on the member.
func timedOut(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, rpctypes.ErrGRPCTimeout)
}

// timeoutError is the error of a request that the cluster could not serve in time.
type timeoutError struct {
	after time.Duration
	last  error // the last refusal, or nil
}

func (e *timeoutError) Error() string {
	if e.last == nil {
		return fmt.Sprintf("timed out after %v", e.after)
	}
	return fmt.Sprintf("%v (timed out after %v)", e.last, e.after)
}

func (e *timeoutError) Unwrap() error { return context.DeadlineExceeded }
