// Package dns finds peers in the domain name system. It uses either the addresses of a name
// (A and AAAA records), all with the same port, or SRV records, which have hosts and ports.
//
// It can find the pods of a headless service in Kubernetes. The service must have
// publishNotReadyAddresses set: otherwise a pod has no record before it is ready, and it is not
// ready before it has found the others.
//
// The provider asks regularly and ignores how long a record may be cached.
package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/discovery/internal/look"
)

// DefaultPort is the default port for peers.
const DefaultPort = 2380

// Service is the name prefix of the SRV records. Kubernetes creates such a record for a service port named muster-peer.
const Service = "_muster-peer._tcp"

// Resolver looks up names. [net.Resolver] implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
}

// Provider looks up one name.
type Provider struct {
	// Name is the DNS name to look up. Required. If SRV is set, [Service] is prepended, unless
	// Name begins with an underscore.
	Name string
	// Port of all the addresses. Default [DefaultPort]. Not used with SRV.
	Port uint16
	// SRV looks up SRV records instead of A and AAAA records.
	SRV bool

	// Resolver performs the lookups. The default is the pure Go resolver, which uses the system's DNS servers and hosts
	// file. [net.DefaultResolver] can consult other name services too, but may block Find in a C library call.
	Resolver Resolver
	// Pace of the lookups. Default 1 s to 30 s.
	Pace Pace
	// Timeout of one lookup. Default 10 s.
	Timeout time.Duration
}

// Pace is the pause between two lookups. It starts with Min and doubles up to Max. The
// pause is reset to Min when the result changes.
type Pace struct{ Min, Max time.Duration }

var _ discovery.Provider = (*Provider)(nil)

// Find implements [discovery.Provider].
func (p *Provider) Find(ctx context.Context, _ string, report func([]string, error)) {
	r := p.Resolver
	if r == nil {
		r = newResolver()
	}
	pace := look.Pace(p.Pace).WithDefaults(look.Pace{Min: time.Second, Max: 30 * time.Second})
	pace.Repeat(ctx, report, func(ctx context.Context) ([]string, error) {
		timeout := p.Timeout
		if timeout <= 0 {
			timeout = 10 * time.Second
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if p.SRV {
			return p.services(ctx, r)
		}
		return p.hosts(ctx, r)
	})
}

// String returns "dns" and the name with its port, or "srv" and the name.
func (p *Provider) String() string {
	if p.SRV {
		return "srv " + p.service()
	}
	return "dns " + net.JoinHostPort(p.Name, strconv.Itoa(int(p.port())))
}

func (p *Provider) port() uint16 { return cmp.Or(p.Port, DefaultPort) }

func (p *Provider) service() string {
	if strings.HasPrefix(p.Name, "_") {
		return p.Name
	}
	return Service + "." + p.Name
}

func (p *Provider) hosts(ctx context.Context, r Resolver) ([]string, error) {
	ips, err := r.LookupNetIP(ctx, "ip", p.Name)
	addrs := make([]string, len(ips))
	for i, ip := range ips {
		addrs[i] = netip.AddrPortFrom(ip.Unmap(), p.port()).String()
	}
	return addrs, explain(err)
}

// services returns host:port for each SRV record. It does not resolve the hosts, because
// their IP addresses may change.
func (p *Provider) services(ctx context.Context, r Resolver) ([]string, error) {
	_, records, err := r.LookupSRV(ctx, "", "", p.service())
	var addrs []string
	for _, rec := range records {
		host := strings.TrimSuffix(rec.Target, ".")
		if host == "" {
			continue // the service is not available there (RFC 2782)
		}
		addrs = append(addrs, net.JoinHostPort(host, strconv.Itoa(int(rec.Port))))
	}
	return addrs, explain(err)
}

func explain(err error) error {
	if dnsErr, ok := errors.AsType[*net.DNSError](err); !ok || !dnsErr.IsNotFound {
		return err
	}
	return fmt.Errorf("%w; the lookup will be retried. In Kubernetes, set publishNotReadyAddresses on the headless service: "+
		"otherwise it lists only ready pods", err)
}
