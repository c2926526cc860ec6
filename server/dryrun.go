package server

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
)

// dryRunNetwork is the network of a dry run. It returns the errors that listening would return, but doesn't listen.
type dryRunNetwork struct {
	node  *muster.Config
	taken []*net.TCPAddr
}

func (*dryRunNetwork) IsTCP() bool { return true }

func (*dryRunNetwork) Dial(context.Context, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (n *dryRunNetwork) Listen(addr string) (net.Listener, error) {
	a, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	everywhere := func(a *net.TCPAddr) bool { return a.IP == nil || a.IP.IsUnspecified() }
	if slices.ContainsFunc(n.taken, func(b *net.TCPAddr) bool {
		return a.Port != 0 && a.Port == b.Port && (a.IP.Equal(b.IP) || everywhere(a) || everywhere(b))
	}) {
		err = address.ErrInUse
	} else if err = tryBind(a); errors.Is(err, address.ErrInUse) {
		err = n.checkInUse(err)
	}
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: a, Err: os.NewSyscallError("bind", err)}
	}
	n.taken = append(n.taken, a)
	return dryRunListener{a}, nil
}

// checkInUse handles err, which says that an address is in use. It returns nil if the running member may be using the
// address, or the etcd whose data a start would import. An empty data directory rules out both.
func (n *dryRunNetwork) checkInUse(err error) error {
	if private.Options(n.node).NewData || recovery.StoredName(n.node.DataDir) != "" {
		return nil
	}
	return wording.Errorf("%w; if this member listens there, {--data-dir} is wrong, because %s has no member's data", err, n.node.DataDir)
}

// tryBind binds a socket to a, and closes it. That fails if a is no address of this machine, or needs a privilege.
func tryBind(a *net.TCPAddr) error {
	family, sockaddr := syscall.AF_INET, syscall.Sockaddr(&syscall.SockaddrInet4{Port: a.Port})
	if ip := a.IP.To4(); ip != nil {
		sockaddr = &syscall.SockaddrInet4{Port: a.Port, Addr: [4]byte(ip)}
	} else if a.IP != nil && !a.IP.IsUnspecified() {
		v6 := &syscall.SockaddrInet6{Port: a.Port, Addr: [16]byte(a.IP)}
		if zone, err := net.InterfaceByName(a.Zone); err == nil {
			v6.ZoneId = uint32(zone.Index)
		}
		family, sockaddr = syscall.AF_INET6, v6
	}
	fd, err := syscall.Socket(family, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer func() { _ = syscall.Close(fd) }() // nothing was sent
	// With SO_REUSEADDR, a member that starts at this moment can still listen at a.
	return cmp.Or(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1), syscall.Bind(fd, sockaddr))
}

// checkUnixSocket is [address.ListenUnix] for a dry run.
func checkUnixSocket(file string) (net.Listener, error) {
	a := &net.UnixAddr{Net: "unix", Name: file}
	if info, err := fsys.OS.Stat(file); err == nil && info.Mode()&os.ModeSocket == 0 {
		return nil, address.ErrNoSocket
	}
	if err := fsys.CheckWrite(file); err != nil && file[0] != '@' { // an abstract socket has no file
		return nil, &net.OpError{Op: "listen", Net: a.Net, Addr: a, Err: os.NewSyscallError("bind", errors.Unwrap(err))}
	}
	return dryRunListener{a}, nil
}

type dryRunListener struct{ addr net.Addr }

func (l dryRunListener) Addr() net.Addr          { return l.addr }
func (dryRunListener) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (dryRunListener) Close() error              { return nil }
