// Package spec creates discovery providers from strings such as "dns:muster.default.svc".
package spec

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/discovery/dns"
	"github.com/musterhq/muster/discovery/file"
	"github.com/musterhq/muster/discovery/internal/look"
	"github.com/musterhq/muster/discovery/multicast"
	"github.com/musterhq/muster/internal/textfile"
)

// Forms describes the forms that [Parse] accepts, one per line, for help texts.
const Forms = `dns:NAME[:PORT]  the addresses of a name (A, AAAA), all with one port, by default 2380
srv:NAME         the SRV records of _muster-peer._tcp.NAME, or of NAME itself if it begins with _
file:PATH        a file with one host:port per line, read again when it changes
multicast        nodes of this cluster on the local network, by multicast DNS`

// Parse returns the provider that spec describes, without checking that the names or files in spec exist. The cluster
// argument is the cluster name that the multicast provider announces.
func Parse(spec, cluster string) (discovery.Provider, error) {
	p, err := parse(spec, cluster)
	if err != nil {
		return nil, fmt.Errorf("discovery %q: %w; the forms are\n  %s", spec, err, strings.ReplaceAll(Forms, "\n", "\n  "))
	}
	return p, nil
}

func parse(spec, cluster string) (discovery.Provider, error) {
	kind, rest, colon := strings.Cut(spec, ":")
	switch {
	case kind == "multicast" && colon:
		return nil, errors.New("multicast takes no argument")
	case kind == "multicast" && cluster == "":
		return nil, errors.New("multicast needs the name of the cluster")
	case kind == "multicast":
		return &multicast.Provider{Cluster: cluster}, nil
	case kind != "dns" && kind != "srv" && kind != "file":
		return nil, fmt.Errorf("unknown kind %q", kind)
	case rest == "":
		return nil, fmt.Errorf("the argument after %s: is missing", kind)
	case kind == "srv":
		return &dns.Provider{Name: rest, SRV: true}, checkName(rest)
	case kind == "file":
		return &file.Provider{Path: rest}, nil
	}
	return parseDNS(rest)
}

func parseDNS(rest string) (discovery.Provider, error) {
	name, portText, found := strings.Cut(rest, ":")
	p := &dns.Provider{Name: name}
	if found {
		port, err := look.Port(portText)
		if err != nil {
			return nil, err
		}
		p.Port = port
	}
	return p, checkName(name)
}

// checkName returns an error if name can't be a domain name.
func checkName(name string) error {
	if err := textfile.CheckVisible(name); err != nil {
		return fmt.Errorf("the domain name %w", err)
	}
	switch {
	case name == "":
		return errors.New("the domain name is missing")
	case strings.ContainsAny(name, " \t\r\n/,:@[]"):
		return fmt.Errorf("%q is not a domain name", name)
	case net.ParseIP(name) != nil:
		return fmt.Errorf("%q is an IP address, not a domain name; list fixed addresses as seeds", name)
	}
	return nil
}
