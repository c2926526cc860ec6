// Package descriptors divides the file descriptors of a process, so that connections can't use up the descriptors
// that a member needs for its files and its peers.
//
// Each running member reserves a share of the limit for its store, its log, its snapshots and its peers.
// Connections to peer ports get a small share until they have shown that they come from a peer, and clients
// get the rest. If a share is used up, a new connection replaces one that isn't in use; see [Pool.Admit].
//
// The shares are estimates, and the rest of the program needs descriptors too. So if a file can't be opened for lack
// of a descriptor, the pool closes connections and the open is retried; see [Retry].
package descriptors

import (
	"container/list"
	"net"
	"sync"
	"time"
)

// Pool holds the descriptors of one process. Its methods may be called concurrently.
type Pool struct {
	limit func() int

	mu        sync.Mutex
	members   int
	slots     [kinds]list.List // of *Slot, newest first
	streaming int              // slots of clients that have a stream
	short     [kinds]time.Time // when a connection or a stream last found no room
	exhausted time.Time        // when the process last had no descriptor left
	ceiling   int              // maximum number of client connections, for reportTime after exhausted
}

// Process is the file descriptor pool of this process. It follows changes of the limit.
var Process = New(systemLimit)

// New returns a file descriptor pool for a simulated process. The pool calls limit to get the descriptor limit.
func New(limit func() int) *Pool { return &Pool{limit: limit} }

// For returns the pool that limits l's connections. If p is nil or [Process], it returns Process for a real socket and
// nil for an in-memory listener. Otherwise it returns p.
func (p *Pool) For(l net.Listener) *Pool {
	if p != nil && p != Process {
		return p
	}
	switch l.Addr().(type) {
	case *net.TCPAddr, *net.UnixAddr:
		return Process
	}
	return nil
}

// Join reserves the file descriptors that one member needs, until leave is called. leave must be called once.
func (p *Pool) Join() (leave func()) {
	add := func(n int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.members += n
	}
	add(1)
	return func() { add(-1) }
}

const (
	// forProcess is the number of descriptors reserved for standard streams, listeners, logs and the runtime.
	forProcess = 16
	// forMember is the number of descriptors reserved for a member, apart from its sstables: for connections to about
	// six peers, log segments, snapshots, compactions and backups.
	forMember = 64
	// maxStrangers limits the connections to peer ports that have not yet identified themselves as peers. Each running
	// member raises the limit by four.
	maxStrangers = 512
	// minRoom is the minimum number of descriptors that each kind of connection may use.
	minRoom = 8
)

// Tables returns how many sstables a store may keep open. The maximum is Pebble's default.
func (p *Pool) Tables() int { return min(max(p.limit()/8, 8), 1000) }

// CopyTables returns the limit on open sstables for a temporary copy of a store, such as a snapshot being verified.
func (p *Pool) CopyTables() int { return max(p.Tables()/4, 4) }

// room returns how many connections of a kind may be open. The caller holds p.mu.
func (p *Pool) room(kind Kind) int {
	limit := p.limit()
	strangers := max(min(limit/16, maxStrangers+4*p.members), minRoom)
	if kind == Stranger {
		return strangers
	}
	reserve := forProcess + strangers + p.members*(forMember+p.Tables()+2*p.CopyTables())
	room := limit - min(reserve, limit-limit/8)
	if isRecent(p.exhausted) {
		room = min(room, p.ceiling)
	}
	return max(room, minRoom)
}

// reportTime is how long a shortage of file descriptors is still reported after it was last seen.
const reportTime = 10 * time.Second

func isRecent(t time.Time) bool { return !t.IsZero() && time.Since(t) < reportTime }

// Shortage describes the limits of a file descriptor pool, and which of them have been reached.
type Shortage struct {
	Limit int // descriptors of the process
	Room  int // connections that clients may have

	Clients   bool // clients have used up their share
	Strangers bool // connections to a peer port have used up their share, and a higher limit would enlarge it
	Exhausted bool // the process has had no descriptor left
}

// Shortage reports which kinds of connections are short of file descriptors, now or in the last ten seconds.
func (p *Pool) Shortage() Shortage {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Shortage{Limit: p.limit(), Room: p.room(Client), Exhausted: isRecent(p.exhausted)}
	s.Clients = isRecent(p.short[Client]) || p.slots[Client].Len() > s.Room-spare(s.Room)
	s.Strangers = isRecent(p.short[Stranger]) && p.room(Stranger) < maxStrangers
	return s
}
