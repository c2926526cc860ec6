package etcdflags

import (
	"errors"
	"fmt"
	"maps"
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
	for _, s := range strings.Split(list, ",") {
		u, err := url.Parse(strings.TrimSpace(s))
		switch {
		case err != nil:
			t.errorf("--%s: %w", flag, err)
			return nil
		case isSocket(u) && !strings.Contains(flag, "client"):
			t.errorf("--%s %s: members can't use Unix sockets among themselves; use an address such as http://127.0.0.1:2380", flag, s)
			return nil
		case isSocket(u) && u.Host+u.Path != "":
			u.Host, u.Path = u.Host+u.Path, "" // the file name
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
		all = append(all, u)
	}
	return all
}

func isSocket(u *url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

// advertised replaces an unspecified host, such as 0.0.0.0, by an address of this
// machine: others can't connect to 0.0.0.0, but many manifests advertise it.
func (t *translator) advertised(flag string, u *url.URL) string {
	if isSocket(u) || !address.Unspecified(u.Hostname()) {
		return u.Host
	}
	addrs, _ := net.InterfaceAddrs() // after an error, the loopback address remains
	host := firstGlobal(addrs)
	t.note("--%s %s is not an address that others can connect to; %s is advertised instead", flag, u, host)
	return net.JoinHostPort(host, u.Port())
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

func (t *translator) clientAddresses() {
	listen := t.urls("listen-client-urls", t.valueOr("listen-client-urls", clientURL))
	advertise := listen[:min(len(listen), 1)]
	if more := t.given["listen-client-http-urls"]; more != "" {
		listen = slices.Concat(listen, t.urls("listen-client-http-urls", more))
	}
	if a := t.given["advertise-client-urls"]; a != "" {
		advertise = t.urls("advertise-client-urls", a)
	}
	var addrs, advertised []string
	for _, u := range listen {
		if a := u.Scheme + "://" + u.Host; !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	for _, u := range advertise {
		advertised = append(advertised, u.Scheme+"://"+t.advertised("advertise-client-urls", u))
	}
	t.set("listen", strings.Join(addrs, ","))
	t.set("advertise", strings.Join(advertised, ","))
	t.copyGiven("listen-metrics-urls")
}

// clientSecurity sets the flags for TLS on the client port.
func (t *translator) clientSecurity() {
	hasCert, ca := t.given["cert-file"] != "", t.given["trusted-ca-file"]
	t.copyGiven("cert-file", "key-file")
	if hasCert {
		t.copyGiven("client-cert-file", "client-key-file")
	} else {
		t.copyGiven("auto-tls")
		t.ignore("there is no --cert-file", "client-cert-file", "client-key-file")
	}
	switch {
	case ca == "" && !t.isTrue("client-cert-auth"):
	case !hasCert && !t.isTrue("auto-tls"):
		t.ignore("there is no --cert-file, so clients connect without TLS", "trusted-ca-file", "client-cert-auth")
	case ca == "":
		t.errorf("--client-cert-auth requires --trusted-ca-file with the certificate of the authority that signs the clients' certificates")
	default:
		t.copyGiven("trusted-ca-file")
		t.set("tls-client-auth", "true")
	}
}

// peers sets the flags for the connections between members, and for how the member
// finds its cluster.
func (t *translator) peers() {
	failures := len(t.errs)
	listen := t.urls("listen-peer-urls", t.valueOr("listen-peer-urls", peerURL))
	members, listed := t.initialCluster()
	own := t.ownURL(listed)
	if len(t.errs) > failures {
		return
	}
	var addrs []string
	for _, u := range listen {
		if u.Scheme != listen[0].Scheme {
			t.errorf("--listen-peer-urls %s: members use TLS for all connections or for none: use only http or only https",
				t.given["listen-peer-urls"])
			return
		}
		addrs = append(addrs, u.Host)
	}
	t.set("peer-listen", strings.Join(addrs, ","))
	if own.Port() != "0" { // else the system chooses the port
		t.set("peer-advertise", own.Host)
	}
	if strings.Contains(t.given["initial-advertise-peer-urls"], ",") {
		t.note("of --initial-advertise-peer-urls, only %s is advertised to the other members", own)
	}
	t.seeds(members, listed, own)
	if listen[0].Scheme == "https" {
		t.peerSecurity()
	} else {
		t.ignore("--listen-peer-urls has http, so members connect without TLS", append(peerFiles, "peer-auto-tls")...)
	}
}

// peerFiles are the flags for TLS between members with certificate files.
var peerFiles = []string{
	"peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-client-cert-file", "peer-client-key-file",
	"peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname",
}

// initialCluster parses --initial-cluster. It returns one address of each member, by
// name, and all URLs of this member.
func (t *translator) initialCluster() (members map[string]string, own []*url.URL) {
	members = map[string]string{}
	for _, part := range strings.Split(t.given["initial-cluster"], ",") {
		if part = strings.TrimSpace(part); part == "" {
			continue
		}
		name, addr, ok := strings.Cut(part, "=")
		if !ok || name == "" {
			t.errorf("--initial-cluster %q: want NAME=http://HOST:PORT for each member, separated by commas", t.given["initial-cluster"])
			return nil, nil
		}
		urls := t.urls("initial-cluster", addr)
		if urls == nil {
			return nil, nil
		}
		if name == t.valueOr("name", "default") {
			urls[0].Host = t.advertised("initial-cluster", urls[0])
			own = append(own, urls[0])
		}
		if members[name] == "" {
			members[name] = urls[0].Host
		}
	}
	return members, own
}

// ownURL returns the single peer URL that this member advertises. It prefers a URL from the
// argument, which holds this member's URLs in --initial-cluster.
func (t *translator) ownURL(listed []*url.URL) *url.URL {
	flag := "initial-advertise-peer-urls"
	switch {
	case t.given[flag] != "":
	case len(listed) > 0:
		return listed[0]
	default:
		flag = "listen-peer-urls"
	}
	urls := t.urls(flag, t.valueOr(flag, peerURL))
	for _, u := range urls {
		u.Host = t.advertised(flag, u)
	}
	for _, l := range listed {
		if slices.ContainsFunc(urls, func(u *url.URL) bool { return sameAddress(u, l) }) {
			return l
		}
	}
	if len(urls) == 0 {
		return nil
	}
	return urls[0]
}

// sameAddress reports whether two URLs have the same host and port. It does not resolve
// names, but treats localhost and all loopback addresses as equal.
func sameAddress(a, b *url.URL) bool {
	host := func(u *url.URL) string {
		if ip := net.ParseIP(u.Hostname()); ip != nil && ip.IsLoopback() {
			return "localhost"
		}
		return u.Hostname()
	}
	return a.Port() == b.Port() && host(a) == host(b)
}

// seeds translates --initial-cluster into muster's --seeds, or into --single if a new
// cluster has only this member. members maps names to peer addresses. The last two
// arguments are this member's URLs in --initial-cluster and its advertised URL.
//
// With several members, --initial-cluster-state is ignored: a node founds a cluster only if
// all seeds agree.
func (t *translator) seeds(members map[string]string, listed []*url.URL, own *url.URL) {
	name, state := t.valueOr("name", "default"), t.given["initial-cluster-state"]
	switch state {
	case "":
	case "new":
		t.Ignored = append(t.Ignored, "--initial-cluster-state")
	case "existing":
		t.Ignored = append(t.Ignored, "--initial-cluster-state (MUSTER_JOIN_ONLY=true prevents the node from founding a cluster)")
	default:
		t.errorf("--initial-cluster-state %q: want new or existing", state)
	}
	if t.given["initial-cluster"] != "" && !slices.ContainsFunc(listed, func(u *url.URL) bool { return u.Host == own.Host }) {
		t.errorf("--initial-cluster must contain %s=%s, the --name and --initial-advertise-peer-urls of this member", name, own)
	}
	members[name] = own.Host
	var addrs []string
	for _, n := range slices.Sorted(maps.Keys(members)) {
		addrs = append(addrs, members[n])
	}
	switch {
	case len(addrs) > 1:
		t.set("seeds", strings.Join(addrs, ","))
	case state == "existing":
		t.JoinsNobody = true
	default:
		t.set("single", "true")
	}
}

// peerSecurity sets the flags for TLS between members. As in etcd, certificate files
// have priority over --peer-auto-tls.
func (t *translator) peerSecurity() {
	cert, key, ca := t.given["peer-cert-file"], t.given["peer-key-file"], t.given["peer-trusted-ca-file"]
	switch {
	case t.isTrue("peer-auto-tls") && cert == "" && key == "":
		t.set("peer-auto-tls", "true")
		t.ignore("with --peer-auto-tls, members don't verify each other's certificates", peerFiles...)
		return
	case t.hasToken && cert == "" && key == "":
		t.ignore("the cluster issues the members' certificates, because it has a token", peerFiles...)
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
	t.copyGiven(peerFiles...)
}

// RestoreSeeds translates the flag --initial-cluster of `etcdutl snapshot restore` into peer
// addresses, separated by commas. name is the member that is restored. The result is "" if no
// other member is listed.
func RestoreSeeds(initialCluster, name string) (string, error) {
	t := &translator{given: map[string]string{"initial-cluster": initialCluster, "name": name}}
	members, own := t.initialCluster()
	switch {
	case len(t.errs) > 0:
		return "", errors.Join(t.errs...)
	case len(own) == 0:
		return "", fmt.Errorf("--initial-cluster has no member named %q: set --name to one of its members", name)
	case len(members) == 1:
		return "", nil
	}
	return strings.Join(slices.Sorted(maps.Values(members)), ","), nil
}
