package descriptors

import (
	"container/list"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// Kind is the class of a connection. Each class may use its own part of the process's file descriptors.
type Kind int

const (
	Client   Kind = iota // a connection to a client port or to a metrics port
	Stranger             // a connection to a peer port that is not known to come from a peer
	kinds
)

// Slot is the place of one accepted connection in a file descriptor pool. The methods of a nil Slot do nothing.
type Slot struct {
	pool     *Pool
	kind     Kind
	conn     io.Closer
	admitted time.Time

	requests atomic.Int32 // in flight
	lastUse  atomic.Int64 // end of the last request, as a time.Duration since admitted; 0: there was none

	// These are guarded by pool.mu.
	element *list.Element // nil after Release
	streams int
}

// spare returns how many of the given number of file descriptors are reserved for short-lived connections, such as
// health probes and CLI commands.
func spare(room int) int { return min(max(room/8, 16), room/2, 256) }

// grace returns how long an idle connection is safe from eviction: 1 ms per connection slot, but between 20 and 250 ms.
// This lets a full pool still accept about a thousand new connections per second.
func grace(places int) time.Duration {
	return min(max(time.Duration(places)*time.Millisecond, 20*time.Millisecond), 250*time.Millisecond)
}

const (
	// maxStay is how long a busy connection may hold a descriptor reserved for short-lived connections, before it may
	// be closed to make room.
	maxStay = time.Second
	// admitInterval is the time between two attempts to find a free slot for a new connection.
	admitInterval = 5 * time.Millisecond
)

// Admit returns a file descriptor slot for an accepted connection. If all slots of that kind are taken, Admit evicts
// another connection, waiting briefly if none can be evicted yet. If ctx ends first, it closes conn and returns an
// error. A nil pool returns a nil Slot.
//
// A connection can be evicted if it has never sent a request, or if it is among the newest and has no open stream.
// Clients that connected before the shortage thus keep their connections, while new connections displace each other.
func (p *Pool) Admit(ctx context.Context, kind Kind, conn io.Closer) (*Slot, error) {
	if p == nil {
		return nil, nil
	}
	for {
		slot, replaced := p.tryAdmit(kind, conn)
		switch {
		case slot != nil:
			return slot, nil
		case replaced != nil:
			_ = replaced.conn.Close() // the owner of the connection sees the result
		case wait.Sleep(ctx, admitInterval) != nil:
			_ = conn.Close() // nothing was written
			return nil, ctx.Err()
		}
	}
}

// tryAdmit returns a new file descriptor slot if there is room. Otherwise it tries to evict a slot, and returns that as
// its second result. The caller must then close the evicted slot's connection and retry.
func (p *Pool) tryAdmit(kind Kind, conn io.Closer) (slot, replaced *Slot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.slots[kind].Len() < p.room(kind) {
		slot = &Slot{pool: p, kind: kind, conn: conn, admitted: time.Now()}
		slot.element = p.slots[kind].PushFront(slot)
		return slot, nil
	}
	p.short[kind] = time.Now()
	if replaced = p.choose(kind); replaced != nil {
		replaced.release()
	}
	return nil, replaced
}

// choose returns the slot whose connection should be closed now, or nil. The caller holds p.mu.
func (p *Pool) choose(kind Kind) *Slot {
	places := p.room(kind)
	newest := places
	if kind == Client {
		// Protect established clients: a connection that has sent a request can be evicted only if it is one of the
		// newest few. Even if streams occupy all regular slots, the oldest clients keep half of the spare slots.
		places = spare(places)
		newest = min(places, max(p.slots[kind].Len()-p.streaming-places/2, 1))
	}
	var unused, idle, busy candidates
	now, seen := time.Now(), 0
	for e := p.slots[kind].Front(); e != nil; e = e.Next() {
		s := e.Value.(*Slot)
		if s.streams > 0 {
			continue
		}
		seen++
		age, lastUse, inFlight := now.Sub(s.admitted), time.Duration(s.lastUse.Load()), s.requests.Load() > 0
		switch quiet := age - lastUse; {
		case !inFlight && lastUse == 0:
			unused.add(s, quiet, quiet >= grace(places))
		case seen > newest: // an earlier client
		case inFlight:
			busy.add(s, age, age >= maxStay)
		default:
			idle.add(s, quiet, quiet >= grace(places) || age >= maxStay)
		}
	}
	switch {
	case unused.count+idle.count == 0: // requests that never end must not keep probes out
		return busy.best
	case unused.count >= places/4 || unused.longest > idle.longest: // a few unused ones are probably about to be used
		return unused.best
	}
	return idle.best
}

// candidates counts the connections in one state (unused, idle or busy) that could be closed to free a descriptor, and
// remembers the one that has been in that state longest.
type candidates struct {
	count   int
	best    *Slot // nil if none may be closed yet
	longest time.Duration
}

func (c *candidates) add(s *Slot, since time.Duration, mayClose bool) {
	if c.count++; mayClose && since >= c.longest {
		c.best, c.longest = s, since
	}
}

// Release frees the slot, and leaves the connection open. It may be called more than once.
func (s *Slot) Release() {
	if s == nil {
		return
	}
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	s.release()
}

func (s *Slot) release() {
	if s.element == nil {
		return
	}
	s.pool.slots[s.kind].Remove(s.element)
	if s.element = nil; s.streams > 0 {
		s.pool.streaming--
	}
}

// BeginRequest marks the connection as in use, until EndRequest is called.
func (s *Slot) BeginRequest() {
	if s != nil {
		s.requests.Add(1)
	}
}

// EndRequest records the end of a request for which BeginRequest was called.
func (s *Slot) EndRequest() {
	if s != nil {
		s.lastUse.Store(int64(max(time.Since(s.admitted), 1)))
		s.requests.Add(-1)
	}
}

// BeginStream is like BeginRequest, but for a long-lived request such as a watch. It protects the connection from
// eviction until EndStream. It fails if the remaining descriptors are reserved for short-lived connections.
func (s *Slot) BeginStream() error {
	if s == nil {
		return nil
	}
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.streams == 0 && s.element != nil {
		if room := p.room(Client); p.streaming >= room-spare(room) {
			p.short[Client] = time.Now()
			return fmt.Errorf("this member can't keep another connection with a watch or a lease open: it has %d, "+
				"and its process may use only %d file descriptors", p.streaming, p.limit())
		}
		p.streaming++
	}
	s.streams++
	s.BeginRequest()
	return nil
}

// EndStream records the end of a stream for which BeginStream has succeeded.
func (s *Slot) EndStream() {
	if s == nil {
		return
	}
	s.EndRequest()
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if s.streams--; s.streams == 0 && s.element != nil {
		s.pool.streaming--
	}
}
