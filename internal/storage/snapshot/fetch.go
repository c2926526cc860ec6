package snapshot

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// Fetch asks the member at the other end of conn for a snapshot with at least the given index,
// and receives it like [Store.Receive].
func (s *Store) Fetch(ctx context.Context, conn net.Conn, index uint64, progress func(Meta, int64, int64)) error {
	if err := (&stream{conn: conn}).send(packet{Want: max(index, 1)}); err != nil {
		return fmt.Errorf("ask for a snapshot: %w", err)
	}
	snap, _, err := s.Receive(ctx, conn, progress)
	// An older snapshot would leave a gap before the first entry of the caller's log.
	if err == nil && snap.Index < index {
		return fmt.Errorf("%w: its index is %d, want at least %d", ErrInvalid, snap.Index, index)
	}
	return err
}

// Serve is the server side of [Store.Fetch]. It calls choose with the requested index, and sends the resulting snapshot
// or error to the peer. It returns any error from choose or [Send].
func Serve(ctx context.Context, conn net.Conn, choose func(index uint64) (*Snapshot, error), opt SendOptions) error {
	s := &stream{conn: conn}
	if err := conn.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return err
	}
	p, err := s.receive()
	if err != nil {
		return err
	}
	if p.Want == 0 {
		return fmt.Errorf("%w: unexpected packet", wire.ErrCorruptFrame)
	}
	if err := conn.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	snap, err := choose(p.Want)
	if err != nil {
		_ = s.send(packet{Failed: err.Error()}) // the member asks again in any case
		return err
	}
	return Send(ctx, conn, snap, opt)
}
