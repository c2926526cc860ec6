package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/reasoncode"
)

// AbandonGenesis withdraws this node's agreement to found a cluster, because the named founders are permanently lost;
// see muster.Node.AbandonGenesis. If a founder is still being probed, it retries until the probe finishes or ctx ends.
func (n *Node) AbandonGenesis(ctx context.Context, gone []string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	for {
		answer := make(chan error, 1)
		if !n.call(func() { answer <- n.m.AbandonGenesis(gone) }) {
			return n.live.StoppedErr()
		}
		err, waitErr := live.Receive(ctx, n.live, answer)
		if waitErr != nil {
			return fmt.Errorf("%w: %w", live.ErrUnknownOutcome, waitErr)
		}
		var no *wire.Nack
		switch {
		case err == nil:
			return nil
		case !errors.As(err, &no):
			return fmt.Errorf("%w: %w", live.ErrUnknownOutcome, err)
		case no.Code == reasoncode.Stopped:
			return live.ErrStopped
		case no.Code != wire.CodeBeingAsked:
			return fmt.Errorf("%w: %s", live.ErrRefused, no.Reason)
		}
		if _, err := live.Receive(ctx, n.live, time.After(n.cfg.Heartbeat)); errors.Is(err, live.ErrStopped) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w: %s: %w", live.ErrRefused, no.Reason, err)
		}
	}
}
