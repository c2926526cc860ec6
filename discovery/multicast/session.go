package multicast

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/pion/logging"
	"github.com/pion/mdns/v2"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
)

// session is the state of one call of Find. It is not safe for concurrent use.
type session struct {
	cluster, self string
	wanted        []string // names of the interfaces to use; none: all
	listen        time.Duration
	instance      string // random name of this node, to recognise its own announcement

	conn    *mdns.Conn // announces this node; nil: not open
	on      links      // the interfaces of conn
	unheard int        // number of queries in a row to which this node did not receive its own answer
}

// query announces this node, sends one query, and collects the responses. After each
// response it calls progress with the addresses found so far. It returns all addresses,
// and when the query was sent, or the zero time if sending failed.
func (s *session) query(ctx context.Context, progress func([]string)) ([]string, time.Time, error) {
	if err := s.announce(); err != nil {
		return nil, time.Time{}, err
	}
	var mu sync.Mutex
	var found []string
	heardSelf := false
	more := make(chan struct{}, 1) // there are new addresses in found
	s.conn.OnServiceDiscovered(func(e mdns.ServiceEvent) {
		mu.Lock()
		defer mu.Unlock()
		if e.Instance.Service != Service || text(e.Instance, keyCluster) != s.cluster {
			return
		}
		if e.Instance.Instance == s.instance {
			heardSelf = true
			return
		}
		found = append(found, text(e.Instance, keyPeer))
		wait.Notify(more)
	})
	ctx, cancel := context.WithTimeout(ctx, s.listen)
	defer cancel()
	// Browse reports each instance only once for each connection, so each search needs a new
	// connection.
	if err := s.conn.Browse(ctx, Service); err != nil {
		s.close()
		return nil, time.Time{}, fmt.Errorf("multicast: %w; will retry", err)
	}
	asked := time.Now()
	for ctx.Err() == nil {
		select {
		case <-more:
			mu.Lock()
			now := slices.Clone(found)
			mu.Unlock()
			progress(now)
		case <-ctx.Done():
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if heardSelf {
		s.unheard = 0
	} else if s.unheard++; s.unheard >= maxUnheard {
		s.close() // new sockets may help
		return found, asked, fmt.Errorf(
			"multicast: this node did not hear its own announcement on %v in %v: multicast seems to be blocked; "+
				"allow UDP port 5353 and the groups 224.0.0.251 and ff02::fb in the firewall, or find peers another way", s.on, s.listen)
	}
	return found, asked, nil
}

// text returns the value for key in i's TXT record, or "".
func text(i mdns.ServiceInstance, key string) string {
	for _, t := range i.Text {
		if t.Key == key {
			return string(t.Value)
		}
	}
	return ""
}

// maxUnheard is how many queries in a row may miss this node's own announcement before
// Find reports an error. One miss may be just a lost packet.
const maxUnheard = 2

// changed reports whether the network interfaces have changed since the last query.
func (s *session) changed() bool {
	now, _ := usableLinks(s.wanted) // on an error there are none
	return s.on.state != now.state
}

// announce starts answering mDNS queries by opening s.conn. It reopens s.conn if the
// network interfaces have changed.
func (s *session) announce() error {
	now, err := usableLinks(s.wanted)
	if s.conn != nil && s.on.state == now.state {
		return nil
	}
	s.close()
	s.on = now
	if err != nil {
		return err
	}
	svc, ip, err := s.service()
	if err != nil {
		return err
	}
	if ip.IsLoopback() && !now.loopback {
		return wording.Errorf("multicast: %s is a loopback address, and can't be announced on %v; "+
			"advertise an address that other nodes can reach ({--peer-advertise})", s.self, now)
	}
	c4, c6, err := listen()
	if err != nil {
		return fmt.Errorf("multicast: listen on UDP port 5353: %w; another program may have opened the port exclusively; will retry", err)
	}
	options := []mdns.ServerOption{
		mdns.WithLocalNames(s.instance + ".local"), mdns.WithService(svc),
		mdns.WithIncludeLoopback(true), mdns.WithInterfaces(now.interfaces...),
		mdns.WithQueryInterval(math.MaxInt64), // session.query sends each query itself
		mdns.WithLoggerFactory(&logging.DefaultLoggerFactory{Writer: io.Discard, DefaultLogLevel: logging.LogLevelDisabled}),
	}
	if ip != nil {
		options = append(options, mdns.WithLocalAddress(ip))
	}
	conn, err := mdns.NewServer(c4, c6, options...)
	if err != nil {
		closeBoth(c4, c6)
		return fmt.Errorf("multicast on %v: %w; will retry", now, err)
	}
	s.conn = conn
	return nil
}

// close ends the announcement and its goroutines.
func (s *session) close() {
	if s.conn != nil {
		_ = s.conn.Close()
	}
	s.conn = nil
}

// listen opens UDP port 5353 for IPv4 and IPv6. One of the two connections may be nil. The addresses are multicast
// addresses, so other programs can listen on the same port.
func listen() (*ipv4.PacketConn, *ipv6.PacketConn, error) {
	var c4 *ipv4.PacketConn
	var c6 *ipv6.PacketConn
	l4, err4 := net.ListenPacket("udp4", mdns.DefaultAddressIPv4)
	if err4 == nil {
		c4 = ipv4.NewPacketConn(l4)
	}
	l6, err6 := net.ListenPacket("udp6", mdns.DefaultAddressIPv6)
	if err6 == nil {
		c6 = ipv6.NewPacketConn(l6)
	}
	if c4 == nil && c6 == nil {
		return nil, nil, errors.Join(err4, err6)
	}
	return c4, c6, nil
}

func closeBoth(c4 *ipv4.PacketConn, c6 *ipv6.PacketConn) {
	if c4 != nil {
		_ = c4.Close()
	}
	if c6 != nil {
		_ = c6.Close()
	}
}
