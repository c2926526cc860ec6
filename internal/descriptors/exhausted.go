package descriptors

import (
	"errors"
	"syscall"
	"time"
)

// retryInterval is the time between two attempts to open a file.
const retryInterval = 50 * time.Millisecond

// Retry calls f, which opens a file. If f fails because the process has no descriptor left, Retry frees some with
// [Pool.Relieve] and calls f again. It returns that error only if no member is running, as during a start or a stop.
func Retry(f func() error) error {
	for {
		if err := f(); !Process.Relieve(err) {
			return err
		}
		time.Sleep(retryInterval)
	}
}

// Open is like [Retry] for a function with a result.
func Open[T any](open func() (T, error)) (result T, err error) {
	err = Retry(func() error {
		result, err = open()
		return err
	})
	return result, err
}

// relief is the number of connections that one call of Relieve closes.
const relief = 16

// Relieve frees descriptors if err says that none is left. It closes some connections of clients, and keeps clients
// from using those descriptors for a while. It reports whether the caller should try again. It does nothing and
// returns false for other errors, if no member is running, and if p is nil.
func (p *Pool) Relieve(err error) bool {
	if p == nil || !errors.Is(err, syscall.EMFILE) && !errors.Is(err, syscall.ENFILE) {
		return false
	}
	released, running := p.shrink()
	for _, s := range released {
		_ = s.conn.Close() // the owner of the connection sees the result
	}
	return running
}

// shrink lowers the number of file descriptors that clients may use, and releases the slots of the connections above
// that number.
func (p *Pool) shrink() (released []*Slot, running bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.members == 0 {
		return nil, false
	}
	if time.Since(p.exhausted) < retryInterval { // many callers may have met the same shortage
		return nil, true
	}
	clients := &p.slots[Client]
	p.exhausted, p.ceiling = time.Now(), max(clients.Len()-relief, minRoom)
	for clients.Len() > p.ceiling {
		s := p.choose(Client)
		if s == nil { // a member that can't open its files serves nobody
			s = clients.Front().Value.(*Slot)
		}
		s.release()
		released = append(released, s)
	}
	return released, true
}
