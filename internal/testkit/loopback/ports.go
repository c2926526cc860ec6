// Package loopback reserves TCP ports on 127.0.0.1 for servers that are about
// to start.
//
// Listening on port 0 and closing the listener is not enough. The kernel then
// returns an ephemeral port, and any new connection may get the same port as
// its source before the server binds it. So this package takes ports outside
// the ephemeral range, where only listeners are. To reserve a port among all
// processes that use this package, it binds the UDP port of the same number.
// The kernel gives that to only one socket, and frees it when the process ends.
//
// It is meant for the demo, tests and benchmarks.
package loopback

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
)

// Ports is a set of reserved TCP ports on 127.0.0.1. No server listened on them
// when they were reserved. The zero value is empty. It must not be used
// concurrently.
type Ports struct {
	held []net.PacketConn // UDP sockets with the same port numbers
}

// Reserve reserves the address addr, 127.0.0.1:port. It returns an error if a
// server listens on it or if it is reserved already.
func (p *Ports) Reserve(addr string) error {
	lock, err := net.ListenPacket("udp4", addr)
	if err != nil {
		return fmt.Errorf("reserve %s: %w", addr, err)
	}
	l, err := net.Listen("tcp4", addr)
	if err != nil {
		_ = lock.Close() // it has sent no packet
		return fmt.Errorf("reserve %s: %w", addr, err)
	}
	_ = l.Close() // it has accepted no connection
	p.held = append(p.held, lock)
	return nil
}

// ReserveAny reserves n free ports and returns their addresses. It prefers
// ports outside the ephemeral range.
func (p *Ports) ReserveAny(n int) ([]string, error) {
	var addrs []string
	var last error
	for _, port := range candidates(ephemeral()) {
		if len(addrs) == n {
			return addrs, nil
		}
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
		if last = p.Reserve(addr); last == nil {
			addrs = append(addrs, addr)
		}
	}
	return nil, fmt.Errorf("find %d free ports on 127.0.0.1: found only %d: %w", n, len(addrs), last)
}

// Release releases all ports. Servers that listen on them are not affected.
func (p *Ports) Release() {
	for _, lock := range p.held {
		_ = lock.Close() // it has sent no packet
	}
	p.held = nil
}

// portRange is a range of ports, including both ends.
type portRange struct{ low, high int }

// ephemeral returns the ports that the kernel uses for outgoing connections. If the
// kernel's setting can't be read, the result covers both Linux's default range and IANA's.
func ephemeral() portRange {
	r := portRange{32768, 65535}
	b, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err == nil {
		var configured portRange
		if _, err := fmt.Sscan(string(b), &configured.low, &configured.high); err == nil {
			r = configured
		}
	}
	return r
}

// lowest is the lowest port to try. Most well-known services use ports below it.
const lowest = 10000

// candidates returns the ports to try, in order: ports outside the given ephemeral range
// come first. Each call starts at a random port, because several processes may search at
// the same time.
func candidates(taken portRange) []int {
	var outside, inside []int
	for port := lowest; port <= 65535; port++ {
		if port < taken.low || port > taken.high {
			outside = append(outside, port)
		} else {
			inside = append(inside, port)
		}
	}
	return append(rotate(outside), rotate(inside)...)
}

func rotate(ports []int) []int {
	if len(ports) == 0 {
		return nil
	}
	i := rand.IntN(len(ports))
	return append(ports[i:len(ports):len(ports)], ports[:i]...)
}
