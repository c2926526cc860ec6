package address

import (
	"errors"
	"net"
	"os"
)

// ListenUnix listens on a Unix socket. It replaces the socket's file if nobody listens on
// it: a process that was killed leaves the file behind.
func ListenUnix(file string) (net.Listener, error) {
	l, err := net.Listen("unix", file)
	if !errors.Is(err, ErrInUse) {
		return l, err
	}
	if c, err := net.Dial("unix", file); err == nil {
		return nil, errors.Join(errors.New("another process listens there"), c.Close())
	}
	if fi, err := os.Lstat(file); err != nil || fi.Mode()&os.ModeSocket == 0 {
		return nil, errors.New("there is a file of that name, which is not a socket")
	}
	if err := os.Remove(file); err != nil {
		return nil, err
	}
	return net.Listen("unix", file)
}
