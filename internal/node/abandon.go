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
	if err := ctx.Err(); err != nil {
		return err
	}
	for {
		answer := make(chan error, 1)
		if !n.call(func() { answer <- n.m.AbandonGenesis(gone) }) {
			return n.stoppedErr()
		}
		err, waitErr := receive(ctx, n, answer)
		if waitErr != nil {
			return fmt.Errorf("%w: %w", ErrUnknownOutcome, waitErr)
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
		if _, err := receive(ctx, n, time.After(n.cfg.Heartbeat)); errors.Is(err, ErrStopped) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w: %s: %w", ErrRefused, no.Reason, err)
		}
	}
}
