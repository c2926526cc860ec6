package loopback

import (
	"io"
	"net/netip"
	"os"
	"syscall"
)

// hold reserves addr by binding a TCP socket to it, and fails if a server is already listening there. The socket never
// listens, so a server can still bind the port, even while a forked child process holds a copy of the socket.
func hold(addr netip.AddrPort) (io.Closer, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	socket := os.NewFile(uintptr(fd), addr.String())
	err = os.NewSyscallError("setsockopt", syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	if err == nil {
		local := &syscall.SockaddrInet4{Addr: addr.Addr().As4(), Port: int(addr.Port())}
		err = os.NewSyscallError("bind", syscall.Bind(fd, local))
	}
	if err != nil {
		_ = socket.Close() // it has sent no packet
		return nil, err
	}
	return socket, nil
}
