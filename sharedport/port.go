package sharedport

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/socket"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/warnings"
)

// Port is a peer port that several Raft groups share. Its methods may be called concurrently.
type Port struct {
	network   muster.Network
	listener  net.Listener
	requested string // the address that was passed to Listen
	addr      string // requested, with the port that the listener has got

	acceptErrs chan error    // unbuffered; see accept
	closed     chan struct{} // closed with mu held
	wg         sync.WaitGroup

	mu      sync.Mutex
	groups  map[string]*listener // by name
	pending map[net.Conn]bool    // accepted, but not passed to a group yet
	redials map[string]*redial   // by address
}

// Listen listens on a TCP address, given as host:port. If the port is 0, the system chooses one; see [Port.Addr].
func Listen(addr string) (*Port, error) { return ListenOn(nil, addr) }

// ListenOn is like [Listen], but listens and dials on the given network, such as the one in memory that package
// mustertest puts into a member's configuration. A nil network means TCP.
func ListenOn(network muster.Network, addr string) (*Port, error) {
	if network == nil {
		network = socket.TCP{}
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("sharedport: %w", err)
	}
	l, err := network.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("sharedport: %w", err)
	}
	p := &Port{
		network:    network,
		listener:   limited(l),
		requested:  addr,
		addr:       addr,
		acceptErrs: make(chan error),
		closed:     make(chan struct{}),
		groups:     map[string]*listener{},
		pending:    map[net.Conn]bool{},
		redials:    map[string]*redial{},
	}
	if _, port, err := net.SplitHostPort(l.Addr().String()); err == nil {
		p.addr = net.JoinHostPort(host, port)
	}
	p.wg.Go(p.accept)
	return p, nil
}

// Addr returns the host that was passed to [Listen], with the port on which p listens.
func (p *Port) Addr() string { return p.addr }

// Config returns cfg, completed for the node of the named group. It sets Network and PeerListen, and adds the
// attribute "group" to the Logger. If Cluster is empty, it becomes the name of the group.
//
// If p listens on all addresses of the machine, cfg needs a PeerAdvertise.
func (p *Port) Config(group string, cfg muster.Config) muster.Config {
	cfg.Network, cfg.PeerListen = p.Network(group), p.addr
	cfg.Cluster = cmp.Or(cfg.Cluster, group)
	cfg.Logger = cmp.Or(cfg.Logger, warnings.Logger).With("group", group)
	return cfg
}

// Network returns the network of the named group, for [muster.Config.Network]. PeerListen must then be [Port.Addr].
// [Port.Config] sets both.
//
// A name has 1 to 255 bytes, and is case-sensitive. Only one node of a group can run on p at a time.
// [muster.Start] returns an error for an invalid name, and for a second node.
func (p *Port) Network(group string) muster.Network { return groupNetwork{p, group} }

// Close stops listening, and returns when all goroutines of p have ended. It may be called more than once.
//
// Close doesn't close the nodes. They keep their connections and can dial, but accept no new connections.
func (p *Port) Close() error {
	err := p.shutDown()
	p.wg.Wait()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("sharedport: %w", err)
	}
	return nil
}

// shutDown closes all listeners, and the connections that no group has accepted yet.
func (p *Port) shutDown() error {
	p.mu.Lock()
	if p.isClosed() {
		p.mu.Unlock()
		return nil
	}
	close(p.closed)
	var open []io.Closer
	for _, l := range p.groups {
		open = append(open, l)
	}
	for c := range p.pending {
		open = append(open, c)
	}
	p.mu.Unlock()
	for _, c := range open {
		_ = c.Close() // nothing was written that could be lost
	}
	return p.listener.Close()
}

func (p *Port) isClosed() bool { return wait.IsClosed(p.closed) }
