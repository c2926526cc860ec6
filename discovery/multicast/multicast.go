// Package multicast finds the nodes on the local network and announces this one to them. It uses
// multicast DNS (RFC 6762) with service discovery (RFC 6763), and needs no server.
//
// Each node is an instance of the service _muster._tcp.local. Its TXT record has the name of its
// cluster and its peer address. Nodes of other clusters are ignored.
//
// A node sends a query when it starts, and then less and less often, as RFC 6762 requires. Nodes
// that start later find it with their own queries, and then connect to it.
//
// Multicast is limited to the local network, and many clouds don't support it. It is not secure:
// any machine on the network can announce any address.
package multicast

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"time"

	"github.com/pion/mdns/v2"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/discovery/internal/look"
)

// Service is the DNS-SD service type that nodes announce in the "local" domain.
const Service = "_muster._tcp"

// Keys of the TXT record.
const (
	keyCluster = "cluster" // the cluster's name
	keyPeer    = "peer"    // host:port
)

// maxCluster is the maximum length of a cluster's name in bytes. Strings in a TXT record have at
// most 255.
const maxCluster = 255 - len(keyCluster+"=")

// Provider announces this node and looks for others.
type Provider struct {
	// Cluster is the name of the cluster, at most 247 bytes. Required.
	Cluster string
	// Interfaces are the names of the network interfaces to use. The default is the loopback
	// interface and all others that are up and can multicast.
	Interfaces []string

	// Pace of the queries. Default 1 s to 1 h, as RFC 6762 requires.
	Pace Pace
	// Listen is how long to wait for answers to a query. Default 1 s.
	Listen time.Duration
}

// Pace is the pause between two queries. It starts with Min and at least doubles each time, up to
// Max. When the network interfaces change, it is Min again.
type Pace struct{ Min, Max time.Duration }

var _ discovery.Provider = (*Provider)(nil)

// Find implements [discovery.Provider]. It announces self, and reports only the other nodes. A
// loopback address is announced only on the loopback interface.
func (p *Provider) Find(ctx context.Context, self string, report func([]string, error)) {
	s := &session{cluster: p.Cluster, self: self, wanted: p.Interfaces, listen: p.Listen, instance: rand.Text()}
	if s.listen <= 0 {
		s.listen = time.Second
	}
	defer s.close()
	pace := look.Pace(p.Pace).WithDefaults(look.Pace{Min: time.Second, Max: time.Hour})
	repeat(ctx, pace, s.changed, func() time.Time {
		var addrs []string
		var asked time.Time
		err := p.check(self)
		if err == nil {
			addrs, asked, err = s.query(ctx, func(now []string) { look.Found(now, nil).Report(report) })
		}
		if ctx.Err() == nil { // otherwise the error may be due to the end of ctx
			look.Found(addrs, err).Report(report)
		}
		return asked
	})
}

// String returns "multicast", the service and the name of the cluster.
func (p *Provider) String() string {
	return fmt.Sprintf("multicast %s, cluster %q", Service, p.Cluster)
}

func (p *Provider) check(self string) error {
	if p.Cluster == "" || len(p.Cluster) > maxCluster {
		return fmt.Errorf("multicast: the name of the cluster has %d bytes; multicast discovery needs a name of 1 to %d bytes",
			len(p.Cluster), maxCluster)
	}
	if _, err := look.Addr(self); err != nil {
		return fmt.Errorf("multicast: this node's address can't be announced: %w", err)
	}
	return nil
}

// service returns the announcement of this node, and its IP address if it is known.
func (s *session) service() (mdns.ServiceInstance, net.IP, error) {
	host, portText, err := net.SplitHostPort(s.self)
	if err != nil {
		return mdns.ServiceInstance{}, nil, err
	}
	port, err := look.Port(portText)
	if err != nil {
		return mdns.ServiceInstance{}, nil, err
	}
	return mdns.ServiceInstance{
		Instance: s.instance, Service: Service, Port: port,
		Text: []mdns.TXTEntry{mdns.NewTXTString(keyCluster, s.cluster), mdns.NewTXTString(keyPeer, s.self)},
	}, net.ParseIP(host), nil
}
