package loopback

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// bindExclusively binds addr as a socket without SO_REUSEADDR does, such as that of an outgoing connection.
func bindExclusively(t *testing.T, addr string) error {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(fd)
	return syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: portOf(t, addr)})
}

func TestPortStaysBoundWhileItsServerIsDown(t *testing.T) {
	addr := Addrs(t, 1)[0]
	for range 3 {
		if err := bindExclusively(t, addr); !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatalf("another socket binds %s: %v", addr, err)
		}
		if _, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("a connection without a server: %v, want a refusal", err)
		}
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatalf("the server can't listen: %v", err)
		}
		l.Close()
	}
}
