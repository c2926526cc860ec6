// Package loopback reserves TCP ports on 127.0.0.1 for servers whose address must be known before they start,
// or must stay the same when they restart. Other servers should listen on port 0 and report their address.
//
// Listening on port 0 and closing the listener is not enough: any other socket may get the port before the
// server binds it. A reservation therefore has three parts.
//
//   - The port is outside the ephemeral range, so the kernel does not choose it for another socket.
//   - A socket holds the UDP port of the same number, which excludes all other users of this package.
//   - On Linux, a socket stays bound to the TCP port without listening. A server can still bind the port if it
//     sets SO_REUSEADDR, as Go's package net does. Other systems don't allow this.
//
// The kernel frees the sockets when the process ends. The package is meant for the demo, tests and benchmarks.
package loopback

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
)

// Ports is a set of reserved TCP ports on 127.0.0.1. No server listened on them
// when they were reserved. The zero value is empty. It must not be used
// concurrently.
type Ports struct {
	held []io.Closer // the UDP and the TCP socket of each port
}

// Reserve reserves the address addr, 127.0.0.1:port. It returns an error if a
// server listens on it or if it is reserved already.
func (p *Ports) Reserve(addr string) error {
	lock, err := net.ListenPacket("udp4", addr)
	if err != nil {
		return fmt.Errorf("reserve %s: %w", addr, err)
	}
	bound, err := hold(lock.LocalAddr().(*net.UDPAddr).AddrPort())
	if err != nil {
		_ = lock.Close() // it has sent no packet
		return fmt.Errorf("reserve %s: %w", addr, err)
	}
	p.held = append(p.held, bound, lock)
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
	for _, socket := range p.held {
		_ = socket.Close() // it has sent no packet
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
