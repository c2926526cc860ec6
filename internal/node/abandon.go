package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// AbandonGenesis withdraws this node's agreement to found a cluster; see
// muster.Node.AbandonGenesis. The last argument lists the founders that are
// permanently lost. While the node is still probing a founder, AbandonGenesis retries
// until ctx ends.
func (n *Node) AbandonGenesis(ctx context.Context, gone []string) error {
	for {
		answer := make(chan error, 1)
		if !n.call(func() { answer <- n.m.AbandonGenesis(gone) }) {
			return n.stoppedErr()
		}
		var err error
		select {
		case err = <-answer:
		case <-n.ctx.Done():
			return fmt.Errorf("%w: %w", ErrUnknownOutcome, n.stoppedErr())
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
		}
		var no *wire.Nack
		switch {
		case err == nil:
			return nil
		case !errors.As(err, &no):
			return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
		case no.Code == event.CodeStopped:
			return ErrStopped
		case no.Code != wire.CodeBeingAsked:
			return fmt.Errorf("%w: %s", ErrRefused, no.Reason)
		}
		select {
		case <-time.After(n.cfg.Heartbeat):
		case <-n.ctx.Done():
			return n.stoppedErr()
		case <-ctx.Done():
			return fmt.Errorf("%w: %s", ErrRefused, no.Reason)
		}
	}
}
