package etcdflags

import (
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/address"
)

// The defaults of etcd.
const (
	clientURL = "http://localhost:2379"
	peerURL   = "http://localhost:2380"
)

// urls parses a list of URLs. If one is wrong, it records an error and returns nil.
func (t *translator) urls(flag, list string) []*url.URL {
	var all []*url.URL
	items := split(list)
	if len(items) == 0 {
		items = []string{list}
	}
	for _, s := range items {
		u, err := url.Parse(s)
		switch {
		case err != nil:
			t.errorf("--%s: %w", flag, err)
			return nil
		case isSocket(u) && u.Opaque+u.Host+u.Path != "":
			u.Host, u.Opaque, u.Path = u.Opaque+u.Host+u.Path, "", "" // the file name
		case u.Scheme != "http" && u.Scheme != "https" || u.Port() == "" || u.Path != "" && u.Path != "/":
			t.errorf("--%s %q: want http://HOST:PORT or https://HOST:PORT", flag, s)
			return nil
		default:
			a, err := address.Parse(u.Scheme + "://" + u.Host)
			if err != nil {
				t.errorf("--%s %q %w", flag, s, err)
				return nil
			}
			u.Host = a.Lower().String()
		}
		if strings.Contains(flag, "peer") || flag == "initial-cluster" {
			t.network.add(u)
		}
		all = append(all, u)
	}
	return all
}

func isSocket(u *url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

func isSecure(u *url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

func isPlain(u *url.URL) bool { return !isSecure(u) }

// defaultURL returns the URL to advertise for a listener if no flag gives one. As in etcd, an address of this machine
// takes the place of an unspecified host, such as 0.0.0.0.
func defaultURL(listen *url.URL) *url.URL {
	u := &url.URL{Scheme: listen.Scheme, Host: listen.Host}
	if !isSocket(u) && address.Unspecified(u.Hostname()) {
		addrs, _ := net.InterfaceAddrs() // after an error, firstGlobal returns the loopback address
		u.Host = net.JoinHostPort(firstGlobal(addrs), u.Port())
	}
	return u
}

// firstGlobal returns the first global IPv4 address, or else the first global IPv6
// address, or else the loopback address.
func firstGlobal(addrs []net.Addr) string {
	found := "127.0.0.1"
	for _, a := range addrs {
		n, ok := a.(*net.IPNet)
		switch {
		case !ok || !n.IP.IsGlobalUnicast():
		case n.IP.To4() != nil:
			return n.IP.String()
		case found == "127.0.0.1":
			found = n.IP.String()
		}
	}
	return found
}

// clientAddresses sets the addresses for clients and for metrics. It reports whether one of them uses TLS.
func (t *translator) clientAddresses() (secure bool) {
	listen := t.urls("listen-client-urls", t.valueOr("listen-client-urls", clientURL))
	var advertise []*url.URL
	if a := t.given["advertise-client-urls"]; a != "" {
		advertise = t.urls("advertise-client-urls", a)
	} else if len(listen) > 0 {
		advertise = []*url.URL{defaultURL(listen[0])}
	}
	if more := t.given["listen-client-http-urls"]; more != "" {
		listen = slices.Concat(listen, t.urls("listen-client-http-urls", more))
	}
	t.set("listen", join(listen))
	// For port 0, the server advertises the port that the system chooses.
	t.set("advertise", join(slices.DeleteFunc(advertise, func(u *url.URL) bool { return !isSocket(u) && u.Port() == "0" })))
	if list := t.given["listen-metrics-urls"]; list != "" {
		metrics := t.urls("listen-metrics-urls", list)
		t.set("listen-metrics", join(metrics))
		listen = slices.Concat(listen, metrics)
	}
	return slices.ContainsFunc(listen, isSecure)
}

// join formats urls as a comma-separated list of scheme://host, without duplicates.
func join(urls []*url.URL) string {
	var list []string
	for _, u := range urls {
		if a := u.Scheme + "://" + u.Host; !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	return strings.Join(list, ",")
}

// clientChecks are the flags that restrict the certificates of clients.
var clientChecks = []string{"client-crl-file", "client-cert-allowed-hostname", "client-cert-allowed-cn"}

// clientSecurity sets the flags for TLS on the client port. As in etcd, they have no effect unless
// an address uses TLS.
func (t *translator) clientSecurity(secure bool) {
	verify := t.isTrue("client-cert-auth")
	if !secure {
		t.ignore("no address for clients has https, so clients connect without TLS", append([]string{
			"cert-file", "key-file", "client-cert-file", "client-key-file", "auto-tls", "trusted-ca-file", "client-cert-auth",
		}, clientChecks...)...)
		return
	}
	hasCert, ca := t.given["cert-file"] != "", t.given["trusted-ca-file"]
	t.copyGiven("cert-file", "key-file")
	if hasCert {
		t.copyGiven("client-cert-file", "client-key-file")
	} else {
		t.copyGiven("auto-tls")
		t.ignore("there is no --cert-file", "client-cert-file", "client-key-file")
	}
	switch {
	case !hasCert && !t.isTrue("auto-tls"): // the server reports that https needs a certificate
	case ca == "" && !verify:
		t.ignore("without --trusted-ca-file, clients show no certificate", clientChecks...)
	case ca == "":
		t.errorf("--client-cert-auth requires --trusted-ca-file with the certificate of the authority that signs the clients' certificates")
	default:
		t.copyGiven("trusted-ca-file")
		t.copyGiven(clientChecks...)
		t.set("tls-client-auth", "true")
	}
}

// peers sets the flags for the connections between members, and for how the member
// finds its cluster.
func (t *translator) peers() {
	t.peerListen = t.urls("listen-peer-urls", t.valueOr("listen-peer-urls", peerURL))
	if t.peerListen == nil {
		return
	}
	var addrs []string
	for _, u := range t.peerListen {
		if !slices.Contains(addrs, u.Host) {
			addrs = append(addrs, u.Host)
		}
	}
	t.set("peer-listen", strings.Join(addrs, ","))
	if slices.ContainsFunc(t.peerListen, isSecure) {
		t.peerSecurity()
		if slices.ContainsFunc(t.peerListen, isPlain) {
			t.note("--listen-peer-urls has http and https: once all members have https, all addresses accept only TLS")
		}
	} else {
		t.ignore("--listen-peer-urls has http, so members connect without TLS", append(peerFiles, "peer-auto-tls", "peer-client-cert-auth")...)
	}
	if !t.planDiscovery() {
		t.cluster()
	}
}

// plainPeers returns the value for [muster.PeerTLS.PlainPeers]: whether other members may still use plain text. It is
// true if this node listens on a plain-text peer URL, or if --initial-cluster lists one for another member.
//
// --initial-cluster may predate the switch to TLS, since nobody updates it after the first start. So the flag counts
// only if it lists an https URL for this node and the node has no data yet.
func (t *translator) plainPeers() bool {
	var othersPlain, ownSecure bool
	for _, part := range split(t.given["initial-cluster"]) {
		name, addr, _ := strings.Cut(part, "=")
		u, err := url.Parse(strings.TrimSpace(addr))
		switch {
		case err != nil:
		case strings.TrimSpace(name) == t.valueOr("name", "default"):
			ownSecure = ownSecure || isSecure(u)
		default:
			othersPlain = othersPlain || u.Scheme == "http" || u.Scheme == "unix"
		}
	}
	return othersPlain && ownSecure && !t.hasData || slices.ContainsFunc(t.peerListen, isPlain)
}

// peerFiles are the flags for TLS between members with certificate files.
var peerFiles = []string{
	"peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-client-cert-file", "peer-client-key-file",
	"peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname",
}

// peerSecurity sets the flags for TLS between members. As in etcd, certificate files
// have priority over --peer-auto-tls.
func (t *translator) peerSecurity() {
	cert, key, ca := t.given["peer-cert-file"], t.given["peer-key-file"], t.given["peer-trusted-ca-file"]
	switch {
	case t.isTrue("peer-auto-tls") && cert == "" && key == "":
		t.set("peer-auto-tls", "true")
		t.ignore("with --peer-auto-tls, members don't verify each other's certificates", append(peerFiles, "peer-client-cert-auth")...)
		return
	case t.hasToken && cert == "" && key == "":
		t.ignore("the cluster issues the members' certificates, because it has a cluster token", peerFiles...)
		return
	case cert == "" || key == "":
		t.errorf("--listen-peer-urls has https: set --peer-cert-file, --peer-key-file and --peer-trusted-ca-file; " +
			"or set --peer-auto-tls, which encrypts but doesn't verify who connects")
	case ca == "" && t.isTrue("peer-client-cert-auth"):
		t.errorf("--peer-client-cert-auth requires --peer-trusted-ca-file with the certificate of an authority that " +
			"signs only certificates of this cluster's members")
	case ca == "":
		t.set("peer-tls-system-roots", "true") // as in etcd
	}
	t.alwaysOn("peer-client-cert-auth")
	t.copyGiven(peerFiles...)
}
