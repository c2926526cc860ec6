package budget

// A large request at the head of a queue may wait a long time for a slow client to release memory. Smaller requests may
// overtake it. To prevent starvation, they may use memory that the large request needs only while older reservations
// block it anyway. After that, the large request waits only for requests that have already overtaken it.

// place tries to reserve memory for r, which heads its queue, and reports whether it succeeded. It tries r's own share
// of the budget first, and then the share for large responses.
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

// hasRoomOutOfTurn reports whether s can spare n bytes for a request that skips the queue.
func (s *share) hasRoomOutOfTurn(n int64) bool {
	if !s.hasRoom(n) {
		return false
	}
	first := s.queue.first()
	return first == nil || s.waitsForEarlier(first)
}

// waitsForEarlier reports whether the request at the head of the queue is waiting for earlier requests to release
// memory, and so would be blocked even if no later request had overtaken it.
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

// roomOutOfTurn finds n bytes for a request that wants to skip its queue. It returns a share of the memory budget that
// can spare them, or nil.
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

// admitOutOfTurn wakes the requests that may overtake the head of s's queue. Their clients keep their places in the
// fair-queuing order.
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
