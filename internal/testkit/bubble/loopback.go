package bubble

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/testkit/loopback"
)

// Loopback is like [Run], but also replaces 127.0.0.1 with an in-memory network. The file system stays real.
//
// [Network] and the other helpers in this file use the in-memory network if they are passed the callback's t. With any
// other t they use the real network, so that tests with real sockets can share them.
func Loopback(t *testing.T, test func(t testing.TB)) {
	t.Helper()
	Run(t, func(t *testing.T) { test(onNetwork{t, transport.NewMemory().Node("127.0.0.1")}) })
}

// onNetwork wraps a testing.TB so that its context carries a network.
type onNetwork struct {
	testing.TB
	network transport.Network
}

type networkKey struct{}

func (t onNetwork) Context() context.Context {
	return context.WithValue(t.TB.Context(), networkKey{}, t.network)
}

// Network returns the test's network, for muster.Config.Network. It returns nil for the system's network.
func Network(t testing.TB) transport.Network {
	n, _ := t.Context().Value(networkKey{}).(transport.Network)
	return n
}

func networkOrTCP(t testing.TB) transport.Network {
	if n := Network(t); n != nil {
		return n
	}
	return transport.TCP{}
}

// AsTCP returns n in a form that muster takes for TCP, so that the rules for unauthenticated ports apply to it.
func AsTCP(n transport.Network) transport.Network { return asTCP{n} }

type asTCP struct{ transport.Network }

func (asTCP) IsTCP() bool { return true }

// Listen returns a listener on a free port of 127.0.0.1. The listener is closed when the test ends.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := networkOrTCP(t).Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // its server may have closed it
	return l
}

// FreeAddr returns an address of 127.0.0.1 that refuses connections, until the test starts a server there.
func FreeAddr(t testing.TB) string {
	t.Helper()
	if Network(t) == nil {
		return loopback.Addrs(t, 1)[0]
	}
	l := Listen(t)
	defer l.Close() // a network in memory never picks a port twice
	return l.Addr().String()
}

// Dial connects to an address.
func Dial(t testing.TB, addr string) (net.Conn, error) {
	return networkOrTCP(t).Dial(context.Background(), addr)
}

// Dialer returns the function for http.Transport.DialContext. It returns nil for the system's network.
func Dialer(t testing.TB) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return address.Dialer(Network(t))
}

// DialOption returns the option with which a gRPC client uses the test's network.
func DialOption(t testing.TB) grpc.DialOption {
	if n := Network(t); n != nil {
		return grpc.WithContextDialer(n.Dial)
	}
	return grpc.EmptyDialOption{}
}
