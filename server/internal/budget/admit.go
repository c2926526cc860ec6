package budget

// The first request in a queue may need much more memory than is free, and may have to wait long until a slow client
// releases some. Meanwhile, smaller requests behind it may overtake it. That must not starve the first request. So they
// may take the memory that it waits for only while it would be blocked even without them, by older reservations. Once
// those are released, it waits only for the requests that have already overtaken it.

// place reserves memory for r, which is first in its queue. The memory comes from r's own share of the budget, or from
// the share for large responses. place reports whether there was enough.
func (b *Budget) place(r *Reservation, own *share) bool {
	switch {
	case own.used == 0 || own.hasRoom(r.bytes):
		r.hold(own)
	case b.large.hasRoomOutOfTurn(r.bytes):
		r.hold(&b.large)
	default:
		return false
	}
	return true
}

// hasRoomOutOfTurn reports whether the budget share s can give n bytes to a request ahead of the first one in its
// queue.
func (s *share) hasRoomOutOfTurn(n int64) bool {
	if !s.hasRoom(n) {
		return false
	}
	first := s.queue.first()
	return first == nil || s.waitsForEarlier(first)
}

// waitsForEarlier reports whether first, the request at the head of the queue of s, would still lack memory if the
// requests that overtook it released theirs. If so, letting them overtake has not delayed it.
func (s *share) waitsForEarlier(first *waiter) bool {
	earlier := s.used - first.overtaken
	return earlier > 0 && earlier+first.wants.bytes > s.size
}

// overtake tries to reserve memory for a request ahead of the earlier ones in its queue, and reports whether it did.
func (b *Budget) overtake(r *Reservation, own *share) bool {
	s := b.roomOutOfTurn(r.bytes, own)
	if s != nil {
		r.hold(s)
	}
	return s != nil
}

// roomOutOfTurn returns a share of the memory budget that can give n bytes to a request that is not first in its queue,
// or nil.
func (b *Budget) roomOutOfTurn(n int64, own *share) *share {
	for _, s := range []*share{own, &b.large} {
		if s.hasRoomOutOfTurn(n) {
			return s
		}
	}
	if own.hasRoom(n) { // the room is kept for the first waiter, but an idle share delays nobody
		for _, s := range []*share{&b.medium, &b.watches} {
			if s.canSpare(n) {
				return s
			}
		}
	}
	return nil
}

// admit wakes the waiting requests for which there is enough memory now.
func (b *Budget) admit() {
	for _, s := range b.shares() {
		for w := s.queue.first(); w != nil && b.place(w.wants, s); w = s.queue.first() {
			s.queue.admitFirst()
		}
	}
	for _, s := range b.shares() {
		// Search the queue only if its smallest request could fit, because admit runs for every chunk that is sent.
		if s.queue.Len() > 1 && b.roomOutOfTurn(s.queue.least, s) != nil {
			b.admitOutOfTurn(s)
		}
	}
}

// admitOutOfTurn wakes the requests in the queue of s that may get memory ahead of the first one. The fair-queuing
// order of their clients doesn't change.
func (b *Budget) admitOutOfTurn(s *share) {
	waiters := s.queue.All()
	s.queue.least = waiters[0].Value.wants.bytes
	for _, queued := range waiters[1:] {
		if w := queued.Value; b.overtake(w.wants, s) {
			s.queue.wake(w)
		} else {
			s.queue.least = min(s.queue.least, w.wants.bytes)
		}
	}
}
