package descriptors

import (
	"errors"
	"syscall"
	"time"
)

// retryInterval is the time between two attempts to open a file.
const retryInterval = 50 * time.Millisecond

// Retry calls f, which opens a file. While the process is out of file descriptors, Retry frees some with [Pool.Relieve]
// and tries again. It gives up only if no member is running, as during startup or shutdown.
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

// Relieve handles an error caused by running out of file descriptors, and reports whether the caller should retry. It
// closes some client connections, and withholds the freed descriptors from clients for a while. It does nothing and
// returns false if err has another cause, no member is running, or p is nil.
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

// shrink lowers the file descriptor limit for clients, and releases connection slots until the new limit is met.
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
