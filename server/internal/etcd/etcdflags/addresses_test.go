package etcdflags

import (
	"net"
	"testing"
)

func TestAddressForOthers(t *testing.T) {
	nets := func(ips ...string) (out []net.Addr) {
		for _, ip := range ips {
			out = append(out, &net.IPNet{IP: net.ParseIP(ip), Mask: net.CIDRMask(8, 32)})
		}
		return out
	}
	for want, addrs := range map[string][]net.Addr{
		"127.0.0.1":   nets("127.0.0.1", "::1", "fe80::1"),
		"2001:db8::1": nets("::1", "fe80::1", "2001:db8::1", "2001:db8::2"),
		"10.0.0.1":    nets("127.0.0.1", "2001:db8::1", "10.0.0.1"),
	} {
		if got := firstGlobal(addrs); got != want {
			t.Errorf("%v: %s, want %s", addrs, got, want)
		}
	}
}
