package etcdflags

import (
	"context"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/address"
)

// This file compares addresses whose hosts are written in different ways.

// Resolver looks up names. Tests replace it.
var Resolver interface {
	LookupIP(ctx context.Context, network, host string) ([]net.IP, error)
	LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
} = net.DefaultResolver

// lookupTimeout limits each lookup of a host name.
const lookupTimeout = 3 * time.Second

// lookup returns the IP addresses of a host, or nil if it has none now.
func lookup(host string) []net.IP {
	if ip := net.ParseIP(host); ip != nil {
		return []net.IP{ip}
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, _ := Resolver.LookupIP(ctx, "ip", host)
	return ips
}

// matchingURL returns the index of the first listed URL that matches an advertised one, or -1. Like etcd, it compares
// the URLs as text first, and then by resolved address. As a last resort it accepts an unresolvable name with the right
// port, because a container's name often appears in DNS only after the container starts.
func matchingURL(listed, advertised []*url.URL) int {
	unresolved := func(l, a *url.URL) bool { return l.Port() == a.Port() && lookup(l.Hostname()) == nil }
	for _, same := range []func(l, a *url.URL) bool{writtenAlike, resolveAlike, unresolved} {
		for i, l := range listed {
			if slices.ContainsFunc(advertised, func(a *url.URL) bool { return same(l, a) }) {
				return i
			}
		}
	}
	return -1
}

// writtenAlike reports whether two URLs have the same host and port. It treats localhost and all
// loopback addresses as equal.
func writtenAlike(a, b *url.URL) bool {
	host := func(u *url.URL) string {
		if net.ParseIP(u.Hostname()).IsLoopback() {
			return "localhost"
		}
		return u.Hostname()
	}
	return a.Port() == b.Port() && host(a) == host(b)
}

// resolveAlike reports whether two URLs have the same port and resolve to at least one common IP address.
func resolveAlike(a, b *url.URL) bool {
	return a.Port() == b.Port() && (a.Host == b.Host || intersect(lookup(a.Hostname()), lookup(b.Hostname())))
}

func intersect(a, b []net.IP) bool {
	return slices.ContainsFunc(a, func(ip net.IP) bool { return slices.ContainsFunc(b, ip.Equal) })
}

// listensAt reports whether a connection to addr, which is host:port, arrives directly at one of the URLs.
func listensAt(listen []*url.URL, addr string) bool {
	target := &url.URL{Host: addr}
	return slices.ContainsFunc(listen, func(l *url.URL) bool {
		switch {
		case isSocket(l):
			return l.Host == addr
		case address.Unspecified(l.Hostname()):
			return l.Port() == target.Port() && slices.ContainsFunc(lookup(target.Hostname()), isLocal)
		}
		return resolveAlike(l, target)
	})
}

// isLocal reports whether ip is an address of this machine.
func isLocal(ip net.IP) bool {
	addrs, _ := net.InterfaceAddrs() // after an error, the loopback addresses remain
	return ip.IsLoopback() || slices.ContainsFunc(addrs, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
