// Package address parses user-supplied network addresses.
package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"

	"github.com/musterhq/muster/internal/textfile"
)

// Address is a host, which may be empty, and a port.
type Address struct {
	Scheme string // "http", "https" or ""
	Host   string // a name as it was written, or an IP address without brackets
	Port   string
}

// ErrForm is returned for text without a port, or that is not an address.
var ErrForm = errors.New("is not host:port")

// Parse parses host:port. As in etcd's settings, it allows surrounding spaces, a leading
// http:// or https://, and a trailing slash. The text of an error is meant to follow the
// address, as in: "a" is not host:port.
func Parse(s string) (Address, error) {
	s = strings.TrimSpace(s)
	if err := textfile.CheckVisible(s); err != nil {
		return Address{}, err
	}
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		scheme, rest = "", s
	}
	a := Address{Scheme: strings.ToLower(scheme)}
	if ok && a.Scheme != "http" && a.Scheme != "https" {
		return a, fmt.Errorf("begins with %s://; want host:port, optionally after http:// or https://", scheme)
	}
	rest = strings.TrimSuffix(rest, "/")
	if strings.ContainsAny(rest, "/?#") {
		return a, errors.New("has a path; want host:port alone")
	}
	if strings.Contains(rest, "@") {
		return a, errors.New("has a user name; want host:port alone")
	}
	if ip, err := netip.ParseAddr(rest); err == nil && ip.Is6() {
		return a, fmt.Errorf("%w; an IPv6 address has brackets around it, as in [::1]:2380", ErrForm)
	}
	host, port, err := net.SplitHostPort(rest)
	if err != nil || strings.ContainsFunc(rest, unicode.IsSpace) {
		return a, ErrForm
	}
	if port == "" {
		return a, fmt.Errorf("%w: the port is missing", ErrForm)
	}
	if !validPort(port) {
		return a, fmt.Errorf("%w: the port %q is not a number up to 65535", ErrForm, port)
	}
	if ok {
		host = strings.Replace(host, "%25", "%", 1) // before an IPv6 zone (RFC 6874)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.String() // the shortest form of several
	}
	a.Host, a.Port = host, port
	return a, nil
}

// validPort reports whether a port is a number up to 65535, or the name of a service.
func validPort(s string) bool {
	if strings.Trim(s, "0123456789") != "" {
		_, err := net.LookupPort("tcp", s)
		return err == nil
	}
	_, err := strconv.ParseUint(s, 10, 16)
	return err == nil
}

// String returns host:port.
func (a Address) String() string { return net.JoinHostPort(a.Host, a.Port) }

// Lower returns a with its host name in lower case, because names are case-insensitive
// (RFC 4343). An IP address is unchanged: the zone of an IPv6 address is case-sensitive.
func (a Address) Lower() Address {
	if _, err := netip.ParseAddr(a.Host); err != nil {
		a.Host = strings.ToLower(a.Host)
	}
	return a
}

// Unspecified reports whether host stands for all addresses of a machine, as "" and 0.0.0.0 do.
func Unspecified(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// IsLoopback reports whether host is "localhost" or a loopback IP address. It resolves no name.
func IsLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// IsLocal reports whether only this machine can reach a listener with the address a: on loopback, or at a Unix socket.
func IsLocal(a net.Addr) bool {
	ip, _ := netip.ParseAddrPort(a.String())
	return a.Network() == "unix" || ip.Addr().IsLoopback()
}

// IsHTTP reports whether the address s begins with http://.
func IsHTTP(s string) bool {
	a, _ := Parse(s)
	return a.Scheme == "http"
}

// List splits a list at commas and spaces. It omits empty elements.
func List(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// URL returns addr as a URL, with the scheme http if addr has none.
func URL(addr string) string {
	if strings.Contains(addr, "://") {
		return addr
	}
	return "http://" + addr
}
