package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/listener"
)

// endpoint is one address that the server listens on.
type endpoint struct {
	net.Listener        // nil before listen
	addr         string // host:port, or the file of a Unix socket
	unix, tls    bool
	http         bool // the address is listed with http://
	plainToo     bool // the address is listed with and without TLS
}

// endpoints parses Listen and ListenMetrics.
func (c Config) endpoints() (clients, metrics []*endpoint, err error) {
	if !c.NoClientPort {
		clients, err = c.parseEndpoints("address to listen on for clients ({--listen})", c.Listen)
		clients = mergeSchemes(clients)
	}
	if err == nil && c.ListenMetrics != "" {
		metrics, err = c.parseEndpoints("address to listen on for metrics ({--listen-metrics})", c.ListenMetrics)
	}
	return clients, metrics, err
}

// mergeSchemes turns an address that is listed with and without TLS into one endpoint.
func mergeSchemes(endpoints []*endpoint) (out []*endpoint) {
	for _, e := range endpoints {
		i := slices.IndexFunc(out, func(o *endpoint) bool { return o.addr == e.addr && o.tls != e.tls })
		if i < 0 || strings.HasSuffix(e.addr, ":0") {
			out = append(out, e)
			continue
		}
		out[i].tls, out[i].plainToo, out[i].http = true, true, true
	}
	return out
}

func (c Config) parseEndpoints(what wording.Name, list string) (out []*endpoint, err error) {
	for _, a := range strings.Split(list, ",") {
		if a = strings.TrimSpace(a); a == "" && strings.Trim(list, ", ") != "" {
			continue
		}
		e := &endpoint{tls: c.TLS.on() || c.clusterTLS()}
		scheme, file, ok := strings.Cut(a, "://")
		if ok {
			switch strings.ToLower(scheme) {
			case "http":
				e.tls, e.http = false, true
			case "unix":
				e.unix, e.tls = true, false
			case "unixs":
				e.unix = true
				fallthrough
			case "https":
				if !e.tls {
					return nil, invalid("%s %s: there is no certificate to speak TLS with; "+
						"give {--token-file}, {--tls-cert} and {--tls-key}, or {--auto-tls}", what, a)
				}
			default:
				return nil, invalid("%s %q: want host:port, or a URL that starts with http://, https://, "+
					"unix:// or unixs://", what, a)
			}
		}
		switch {
		case !e.unix:
			parsed, err := address.Parse(a)
			if err != nil {
				return nil, invalid("%s %q %w", what, a, err)
			}
			e.addr = parsed.Lower().String()
		case file == "":
			return nil, invalid("%s %q: the path of the socket is missing", what, a)
		default:
			e.addr = file
		}
		out = append(out, e)
	}
	return out, nil
}

// listen opens a listener for each endpoint. If any fails, it closes the others. purpose
// and flag appear in the error message.
func (c Config) listen(endpoints []*endpoint, purpose string, flag wording.Name) (err error) {
	for i, e := range endpoints {
		if e.Listener, err = e.open(private.Options(&c.Node).ClientNetwork); err != nil {
			return errors.Join(fmt.Errorf("listen for %s on %s: %w (choose another with %s)", purpose, e.addr, err, flag),
				closeAll(endpoints[:i]))
		}
		e.Listener = private.Options(&c.Node).Descriptors.Listen(e.Listener, descriptors.Client)
	}
	return nil
}

// needsCertificate reports whether a client at e must show a certificate, or log in with a password.
func (c Config) needsCertificate(e *endpoint) bool {
	return e.tls && !e.plainToo && (c.clusterTLS() || c.requiresClientCert())
}

// openClientAddrs returns the addresses outside loopback at which clients need no certificate. It leaves out those for
// which the operator has asked with http://, and reports whether there are any.
func (c Config) openClientAddrs(clients []*endpoint) (addrs []string, wanted bool) {
	for _, e := range clients {
		switch {
		case c.needsCertificate(e), address.IsLocal(e.Addr()):
		case e.http, !address.IsTCP(private.Options(&c.Node).ClientNetwork):
			wanted = true
		default:
			addrs = append(addrs, e.addr)
		}
	}
	return addrs, wanted
}

func closeAll(endpoints []*endpoint) error { return listener.CloseAll(listeners(endpoints)) }

func listeners(endpoints []*endpoint) (out []net.Listener) {
	for _, e := range endpoints {
		out = append(out, e.Listener)
	}
	return out
}

// open starts to listen.
func (e *endpoint) open(network muster.Network) (net.Listener, error) {
	if _, dryRun := network.(*dryRunNetwork); dryRun && e.unix {
		return checkUnixSocket(e.addr)
	}
	if network != nil {
		return network.Listen(e.addr)
	}
	if !e.unix {
		return net.Listen("tcp", e.addr)
	}
	return address.ListenUnix(e.addr)
}

// advertised returns the addresses for clients, separated by commas. Addresses that
// speak TLS begin with https://.
func (c Config) advertised(clients []*endpoint) string {
	if len(clients) == 0 {
		return ""
	}
	first, list := clients[0], c.Advertise
	switch {
	case list != "":
	case first.unix && first.tls:
		list = "unixs://" + first.addr
	case first.unix:
		list = "unix://" + first.addr
	default:
		list = first.Addr().String()
	}
	var out []string
	for _, a := range strings.Split(list, ",") {
		a = strings.TrimSpace(a)
		if parsed, err := address.Parse(a); err == nil { // else it is a socket, or package muster reports the error
			a = parsed.Lower().String()
			if parsed.Scheme == "https" || parsed.Scheme == "" && first.tls {
				a = "https://" + a
			}
		}
		out = append(out, a)
	}
	return strings.Join(out, ",")
}

// enableTLS wraps the listeners of the TLS endpoints. With TLS.Auto, it first creates a certificate in the data
// directory, which must already exist. The authority is nil if the node has no cluster token. The callback is called
// for each client that presents an invalid token.
func (c *Config) enableTLS(
	authority *private.Authority, clients, metrics []*endpoint, advertised string, refused func(net.Addr, error),
) error {
	wall := private.Options(&c.Node).Clock
	if c.TLS.Auto {
		names := append(hosts(clients, advertised), c.TLS.Names...)
		if err := c.TLS.useAutoTLS(c.fs(), c.Node.DataDir, names, wall.Now()); err != nil {
			return err
		}
	}
	settings, base := c.TLS, c.TLS.forServer()
	if c.clusterTLS() {
		base = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			if err := authority.Keyring.CheckServerName(hello.ServerName); err != nil {
				refused(hello.Conn.RemoteAddr(), err)
			}
			return settings.forClusterServer(authority, hello)
		}
	}
	config := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		cfg, err := base(hello)
		if err == nil {
			cfg.Time = wall.Now // to validate client certificates
		}
		return cfg, err
	}
	for _, e := range slices.Concat(clients, metrics) {
		if e.tls {
			e.Listener = listener.WithTLS(e.Listener, e.plainToo, config)
		}
	}
	return nil
}

// hosts returns the host names and IP addresses that clients may use for this server.
func hosts(endpoints []*endpoint, advertised string) []string {
	var addrs []string
	for _, a := range strings.Split(advertised, ",") {
		addrs = append(addrs, strings.TrimPrefix(a, "https://"))
	}
	for _, e := range endpoints {
		addrs = append(addrs, e.addr)
	}
	out := []string{"localhost"}
	for _, a := range addrs {
		h, _, err := net.SplitHostPort(a)
		if err == nil && !address.Unspecified(h) && !slices.Contains(out, h) {
			out = append(out, h)
		}
	}
	return out
}
