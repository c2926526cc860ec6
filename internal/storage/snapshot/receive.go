package snapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// Receive receives a snapshot from another member's [Send], and returns it with the sender's Raft message. On success
// the snapshot is verified, durable, and the newest in the store. If the store already has it, Receive returns at once.
// A second, concurrent call returns [ErrBusy].
//
// The optional progress callback is called often with the number of bytes received, including those from earlier
// attempts.
//
// After an error, the snapshot is not visible. If the connection broke, the next Receive of the same snapshot resumes
// the transfer, even after a restart. After [ErrStorage] or [ErrNoSpace], it starts over. Other errors are
// [ErrInvalid], [ErrDamaged] and [ErrStale]; with ErrStale and ErrNoSpace, the Raft message is still returned. Receive
// closes conn only if ctx ends.
func (s *Store) Receive(ctx context.Context, conn net.Conn, progress func(snap Meta, have, total int64)) (*Snapshot, []byte, error) {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	if progress == nil {
		progress = func(Meta, int64, int64) {}
	}
	r := &receiver{stream: &stream{conn: conn}, store: s, progress: progress, pace: Until(ctx)}
	snap, message, err := r.receive()
	if err != nil {
		if refusal := refusalFor(err); refusal != nil {
			r.refuse(refusal)
		}
		if ctx.Err() != nil {
			err = fmt.Errorf("%w (%w)", context.Cause(ctx), err)
		}
		if !errors.Is(err, ErrStale) && !errors.Is(err, ErrNoSpace) {
			message = nil
		}
		return nil, message, fmt.Errorf("receive snapshot: %w", err)
	}
	// Confirm only now that the snapshot is verified and durable, because the leader then resumes sending entries.
	_ = r.send(packet{Done: true}) // if it is lost, the sender tries again
	return snap, message, nil
}

// receiver is the state of one Receive.
type receiver struct {
	*stream
	store    *Store
	pace     Pace
	progress func(snap Meta, have, total int64)
}

func (r *receiver) receive() (*Snapshot, []byte, error) {
	offer, message, err := r.receiveOffer()
	if err != nil {
		return nil, nil, err
	}
	s := r.store
	if !s.receiving.TryLock() {
		return nil, nil, ErrBusy
	}
	defer s.receiving.Unlock()
	if snap, err := s.existing(offer.Meta); err != nil {
		return nil, message, err
	} else if snap != nil {
		r.progress(snap.Meta, snap.Size(), snap.Size())
		return snap, message, r.send(packet{Have: &position{File: len(offer.Files)}})
	}
	var p *partial
	err = r.withKeepalive(func() error {
		if p, err = s.openPartial(offer); err == nil && s.BeforeReceive != nil {
			err = s.BeforeReceive(totalSize(offer.Files) - p.have())
		}
		return err
	})
	var snap *Snapshot
	if err == nil {
		snap, err = r.receiveFiles(p)
	}
	if err != nil {
		return nil, message, s.keepPartial(err)
	}
	return snap, message, nil
}

func (r *receiver) receiveOffer() (manifest, []byte, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return manifest{}, nil, err
	}
	p, err := r.stream.receive()
	if err == nil && p.Failed != "" {
		return manifest{}, nil, fmt.Errorf("%w: %s", ErrSender, p.Failed)
	}
	if err == nil && p.Offer == nil {
		err = fmt.Errorf("%w: unexpected packet", wire.ErrCorruptFrame)
	}
	if err != nil {
		return manifest{}, nil, fmt.Errorf("read the offer: %w", err)
	}
	message, err := r.receiveChunk(maxMessage)
	if err != nil {
		return manifest{}, nil, fmt.Errorf("read the message: %w", err)
	}
	return p.Offer.portable(), bytes.Clone(message), p.Offer.check()
}

// receiveFiles receives the file data that p still lacks, and adds the finished snapshot to the store.
func (r *receiver) receiveFiles(p *partial) (*Snapshot, error) {
	meta, total := p.offer.Meta, totalSize(p.offer.Files)
	if err := r.store.checkSpace(total - p.have()); err != nil {
		return nil, err
	}
	if err := r.send(packet{Have: &position{p.file, p.offset}}); err != nil {
		return nil, err
	}
	r.progress(meta, p.have(), total)
	for p.file < len(p.offer.Files) {
		if err := p.openFile(); err != nil {
			return nil, err
		}
		for left := p.left(); left > 0; left = p.left() {
			b, err := r.receiveChunk(int(min(left, blockSize)))
			if err != nil {
				return nil, fmt.Errorf("at byte %d of %d: %w", p.have(), total, err)
			}
			if err := p.write(b); err != nil {
				return nil, err
			}
			r.progress(meta, p.have(), total)
		}
		if err := r.withKeepalive(p.finishFile); err != nil {
			return nil, err
		}
	}
	var snap *Snapshot
	err := r.withKeepalive(func() (err error) {
		snap, err = r.store.completePartial(p, r.pace)
		return err
	})
	return snap, err
}

// checkSpace returns ErrNoSpace if the disk has less free space than needed.
func (s *Store) checkSpace(needed int64) error {
	usage, err := s.disk.fs.Usage(s.dir)
	if err == nil && needed > 0 && uint64(needed) > usage.Free {
		return fmt.Errorf("%w: %d bytes are still to come and %d are free in %s; free some space there, and the transfer will be retried",
			ErrNoSpace, needed, usage.Free, s.dir)
	}
	return nil // if the free space is unknown, the writes will tell
}
