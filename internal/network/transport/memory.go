package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"syscall"
)

// Memory is a network within one process, for tests. Hosts have names, and
// connections behave like those of TCP. Tests can partition the network, reset
// connections and take hosts down. It works in bubbles of testing/synctest.
//
// Methods may be called concurrently.
type Memory struct {
	mu        sync.Mutex
	listeners map[string]*memListener // by address
	links     map[*memLink]struct{}   // open connections
	groups    map[string]int          // the side of the partition that a host is on; nil: no partition
	blocked   map[[2]string]bool      // from, to
	down      map[string]bool
	nextPort  int
	changed   chan struct{} // closed and replaced when hosts become reachable or unreachable
}

// NewMemory returns a network without hosts.
func NewMemory() *Memory {
	return &Memory{
		listeners: map[string]*memListener{},
		links:     map[*memLink]struct{}{},
		blocked:   map[[2]string]bool{},
		down:      map[string]bool{},
		nextPort:  40000,
		changed:   make(chan struct{}),
	}
}

// Node returns the network for the host with the given name.
func (m *Memory) Node(host string) Network { return memNode{m, host} }

// Partition divides the hosts into groups that can't reach each other. Hosts that
// are not listed form one more group. Bytes between groups are lost, so connections
// and dials hang. A new partition replaces the last one.
func (m *Memory) Partition(groups ...[]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groups = map[string]int{}
	for i, g := range groups {
		for _, host := range g {
			m.groups[host] = i + 1
		}
	}
	m.reachabilityChangedLocked()
}

// Block makes the network lose all bytes from one host to another, but not those
// in the other direction.
func (m *Memory) Block(from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.blocked[[2]string{from, to}] = true
	m.reachabilityChangedLocked()
}

// Unblock undoes Block. Connections that lost bytes while blocked are reset, so that no stream resumes with a gap.
func (m *Memory) Unblock(from, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.blocked, [2]string{from, to})
	m.reachabilityChangedLocked()
}

// Heal ends all partitions and blocks. It resets connections that have lost bytes.
func (m *Memory) Heal() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.groups = nil
	clear(m.blocked)
	m.reachabilityChangedLocked()
}

// Cut resets the open connections between two hosts. The hosts can still connect again.
func (m *Memory) Cut(a, b string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for l := range m.links {
		if (l.from == a && l.to == b) || (l.from == b && l.to == a) {
			l.resetLocked()
		}
	}
}

// Down takes a host down, as after a crash: its connections are reset, and dials to
// it and from it fail.
func (m *Memory) Down(host string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down[host] = true
	for l := range m.links {
		if l.from == host || l.to == host {
			l.resetLocked()
		}
	}
	m.reachabilityChangedLocked()
}

// Up brings a host back after Down. Its listeners that were not closed accept connections
// again.
func (m *Memory) Up(host string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.down, host)
	m.reachabilityChangedLocked()
}

// reachabilityChangedLocked wakes waiting dials. It resets each connection that has lost bytes and whose hosts can
// reach each other again, so that no stream resumes with a gap.
func (m *Memory) reachabilityChangedLocked() {
	for l := range m.links {
		if l.there.lost+l.back.lost > 0 && m.reachesLocked(l.from, l.to) && m.reachesLocked(l.to, l.from) {
			l.resetLocked()
		}
	}
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *Memory) reachesLocked(from, to string) bool {
	return from == to || (m.groups[from] == m.groups[to] && !m.blocked[[2]string{from, to}])
}

// memAddr is an address, "host:port".
type memAddr string

func (memAddr) Network() string  { return "memory" }
func (a memAddr) String() string { return string(a) }

type memNode struct {
	m    *Memory
	host string
}

// Listen implements [Network]. The host in addr must be the node's own, or empty.
func (n memNode) Listen(addr string) (net.Listener, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %q: %w", addr, err)
	}
	if host != "" && host != n.host {
		return nil, fmt.Errorf("listen on %q: not an address of host %q: %w", addr, n.host, syscall.EADDRNOTAVAIL)
	}
	m := n.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if port == "0" {
		port = m.portLocked()
	}
	addr = net.JoinHostPort(n.host, port)
	if m.listeners[addr] != nil {
		return nil, fmt.Errorf("listen on %q: %w", addr, syscall.EADDRINUSE)
	}
	l := &memListener{m: m, addr: memAddr(addr), queue: make(chan net.Conn, 128), closed: make(chan struct{})}
	m.listeners[addr] = l
	return l, nil
}

func (m *Memory) portLocked() string {
	m.nextPort++
	return strconv.Itoa(m.nextPort)
}

// Dial implements [Network]. It waits while the hosts can't reach each other.
func (n memNode) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("dial %q: %w", addr, err)
	}
	for {
		c, wait, err := n.try(host, addr)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: "memory", Addr: memAddr(addr), Err: err}
		}
		if c != nil {
			return c, nil
		}
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: "memory", Addr: memAddr(addr), Err: ctx.Err()}
		}
	}
}

// try makes one attempt to connect. If the hosts are partitioned, it returns a channel to wait on before retrying.
func (n memNode) try(host, addr string) (net.Conn, <-chan struct{}, error) {
	m := n.m
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.listeners[addr]
	switch {
	case m.down[n.host]:
		return nil, nil, syscall.ENETDOWN
	case !m.reachesLocked(n.host, host) || !m.reachesLocked(host, n.host):
		return nil, m.changed, nil
	case m.down[host], l == nil:
		return nil, nil, syscall.ECONNREFUSED
	}
	near, far := m.connectLocked(n.host, host, memAddr(net.JoinHostPort(n.host, m.portLocked())), memAddr(addr))
	select {
	case l.queue <- far:
		return near, nil, nil
	default:
		near.link.resetLocked()
		return nil, nil, errors.New("too many connections are waiting to be accepted")
	}
}

type memListener struct {
	m      *Memory
	addr   memAddr
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *memListener) Addr() net.Addr { return l.addr }

func (l *memListener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close frees the address and closes the connections that were not accepted.
func (l *memListener) Close() error {
	l.once.Do(func() {
		l.m.mu.Lock()
		delete(l.m.listeners, string(l.addr))
		l.m.mu.Unlock()
		close(l.closed)
		for {
			select {
			case c := <-l.queue:
				c.Close()
			default:
				return
			}
		}
	})
	return nil
}
