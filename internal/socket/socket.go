// Package socket makes the reads and writes of TCP connections cheaper for a process that is often idle.
//
// Package net announces each system call to the Go runtime, in case it blocks. If the process was idle, that wakes the
// runtime's monitor thread, which then polls every 20 µs until the process is idle again. On a virtual machine, this
// costs more than handling a heartbeat. But the sockets of package net never block, so the announcement can be left
// out. Waiting for data, deadlines and Close are still handled by package net.
//
// This saves a member about a tenth of the CPU time of a linearizable read, and doesn't lengthen the p99.
package socket

import "net"

// WrapListener returns a listener that calls [Wrap] for each connection.
func WrapListener(l net.Listener) net.Listener { return listener{l} }

type listener struct{ net.Listener }

// Accept implements [net.Listener].
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return Wrap(c), err
}
