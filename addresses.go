package muster

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/wording"
)

// withPlainAddresses returns a copy of c with all valid addresses normalized to host:port. Host names are lowercased
// for comparison, except with a custom Network, where they may be case-sensitive.
func (c Config) withPlainAddresses() Config {
	c.Seeds = address.List(strings.Join(c.Seeds, ","))
	for i, s := range c.Seeds {
		c.Seeds[i] = c.plain(s)
	}
	listen := address.List(c.PeerListen)
	for i, a := range listen {
		listen[i] = c.plain(a)
	}
	c.PeerListen = strings.Join(listen, ",")
	if c.PeerAdvertise != "" {
		c.PeerAdvertise = c.plain(c.PeerAdvertise)
	}
	clients := addrs(c.ClientAdvertise)
	for i, a := range clients {
		if parsed, err := address.Parse(a); err == nil && !isSocket(a) {
			clients[i] = c.plain(a)
			if parsed.Scheme == "https" {
				clients[i] = "https://" + clients[i]
			}
		}
	}
	c.ClientAdvertise = strings.Join(clients, ",")
	if c.Network == nil {
		c.Discovery = slices.Clone(c.Discovery)
		for i, p := range c.Discovery {
			if p != nil {
				c.Discovery[i] = plainDiscovery{p, c.plain}
			}
		}
	}
	return c
}

// plain normalizes the address s to host:port. It returns s unchanged if s is invalid.
func (c Config) plain(s string) string {
	a, err := address.Parse(s)
	switch {
	case err != nil:
		return s
	case c.Network == nil:
		return a.Lower().String()
	}
	return a.String()
}

// plainDiscovery wraps a provider and converts its addresses to host:port form.
type plainDiscovery struct {
	discovery.Provider
	plain func(string) string
}

// Find implements [discovery.Provider].
func (d plainDiscovery) Find(ctx context.Context, self string, report func([]string, error)) {
	d.Provider.Find(ctx, self, func(found []string, err error) {
		addrs := make([]string, len(found))
		for i, a := range found {
			addrs[i] = d.plain(a)
		}
		report(addrs, err)
	})
}

// addressFaults calls fault for each invalid address in c. Call it before the addresses are
// normalised by withPlainAddresses.
func (c Config) addressFaults(fault func(string, ...any)) {
	setting.CheckText(fault, "{--seeds}", strings.Join(c.Seeds, ","), setting.MaxList)
	setting.CheckText(fault, "{--peer-listen}", c.PeerListen, setting.MaxName)
	setting.CheckText(fault, "{--peer-advertise}", c.PeerAdvertise, setting.MaxName)
	setting.CheckText(fault, "{node --advertise}", c.ClientAdvertise, setting.MaxList)
	seen := map[string]bool{}
	for _, s := range address.List(strings.Join(c.Seeds, ",")) {
		c.checkPeer(fault, "{--seeds}:", s, true)
		if seen[c.plain(s)] {
			fault("{--seeds}: %q is listed twice", s)
		}
		seen[c.plain(s)] = true
	}
	listen := address.List(c.PeerListen)
	clear(seen)
	for _, s := range listen {
		a := c.checkPeer(fault, "{--peer-listen}", s, false)
		c.checkHost(fault, "{--peer-listen}", a)
		if seen[c.plain(s)] && !isPortZero(a.Port) {
			fault("{--peer-listen}: %q is listed twice", s)
		}
		seen[c.plain(s)] = true
	}
	if len(listen) > 0 && c.PeerAdvertise == "" {
		if a, err := address.Parse(listen[0]); err == nil && address.Unspecified(a.Host) {
			fault("{--peer-listen} %q means all addresses of this machine; set {--peer-advertise} to one that others can reach",
				c.PeerListen)
		}
	}
	if c.PeerAdvertise != "" {
		c.checkHost(fault, "{--peer-advertise}", c.checkPeer(fault, "{--peer-advertise}", c.PeerAdvertise, true))
	}
	for _, a := range addrs(c.ClientAdvertise) {
		if !isSocket(a) {
			c.checkAddr(fault, "{node --advertise}", a, true)
		} else if _, path, _ := strings.Cut(a, "://"); path == "" {
			fault("{node --advertise} %q: the path of the socket is missing", a)
		}
	}
}

// checkHost calls fault if a.Host contains a character that is invalid in a host name, as in "*" and "$(HOST)". A
// program with its own Network may use any name.
func (c Config) checkHost(fault func(string, ...any), what wording.Name, a address.Address) {
	invalid := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(".-_", r)
	}
	if _, err := netip.ParseAddr(a.Host); err != nil && c.Network == nil && strings.ContainsFunc(a.Host, invalid) {
		fault("%s: %q is neither a host name nor an IP address", what, a.Host)
	}
}

// isPortZero reports whether port is the number 0, with which a listener gets any free port.
func isPortZero(port string) bool { return strings.Trim(port, "0") == "" }

// checkPeer is like checkAddr for a peer address. It also calls fault if the scheme of s,
// http or https, contradicts c.PeerTLS.
func (c Config) checkPeer(fault func(string, ...any), what wording.Name, s string, reachable bool) address.Address {
	a, secure := c.checkAddr(fault, what, s, reachable), c.PeerTLS.on()
	switch {
	case a.Scheme == "https" && !secure:
		fault("%s %q: without {--peer-tls-cert or --peer-auto-tls} members speak no TLS; set it, or leave https:// out", what, s)
	case a.Scheme == "http" && secure:
		fault("%s %q: with {--peer-tls-cert or --peer-auto-tls} members speak TLS; leave http:// out", what, s)
	}
	return a
}

// checkAddr parses the address s. If s is invalid, it calls fault with a message that names the given setting. If
// reachable is true, it also rejects addresses that peers can't dial: port 0, and unspecified or multicast hosts.
func (c Config) checkAddr(fault func(string, ...any), what wording.Name, s string, reachable bool) address.Address {
	a, err := address.Parse(s)
	switch {
	case err != nil:
		fault("%s %q %w", what, s, err)
	case reachable && (address.Unspecified(a.Host) && !c.private.AdvertiseUnspecified || net.ParseIP(a.Host).IsMulticast()):
		fault("%s %q: others can't reach %q; use an address that they can reach", what, s, a.Host)
	case reachable && isPortZero(a.Port):
		fault("%s %q: others can't reach port 0", what, s)
	}
	return a
}

// isSocket reports whether a client address is a Unix socket.
func isSocket(addr string) bool {
	return strings.HasPrefix(addr, "unix://") || strings.HasPrefix(addr, "unixs://")
}

// addrs splits a list at commas only, because the path of a socket may contain spaces.
func addrs(list string) (out []string) {
	for _, a := range strings.Split(list, ",") {
		if a = strings.TrimSpace(a); a != "" {
			out = append(out, a)
		}
	}
	return out
}
